//! Decides when a file's change time proves that the file is as it was read.
//!
//! Writes through `mmap` set that time only when they make a clean page dirty. So all pages are written to the disk before
//! anything is read, and no time is trusted that is later than that.

use std::{
    os::fd::AsFd,
    path::Path,
    time::{Duration, SystemTime},
};

use rustix::fs::Statx;

use super::node::{self, InodeId, Node};

/// ext4, XFS and btrfs. tmpfs never writes a page back, and the times of a network file system come from another clock.
const FILE_SYSTEMS_THAT_TRACK_MMAP: [i64; 3] = [0xef53, 0x5846_5342, 0x9123_683e];
/// The kernel's timestamps are coarse, and a write sets them before it has copied its data.
const TIMESTAMP_MARGIN: Duration = Duration::from_secs(2);

/// A file's inode, size and change time.
pub(super) type Signature = (InodeId, u64, i64, u32);

pub(super) fn signature(stat: &Statx) -> Signature {
    (node::inode(stat), stat.stx_size, stat.stx_ctime.tv_sec, stat.stx_ctime.tv_nsec)
}

/// A moment at which a file system had no dirty pages of older files.
#[derive(Debug, Clone, Copy)]
pub struct SyncPoint {
    /// Another file system may be mounted inside the tree.
    device: (u32, u32),
    /// In seconds since 1970.
    trusted_before: i64,
}

impl SyncPoint {
    /// Writes the file system of a directory to the disk. Returns `None` if its change times prove nothing.
    pub fn create(root: &Path) -> Option<Self> {
        let dir = node::open_root(root).ok()?;
        let stat = Node::Open(dir.as_fd()).stat().ok()?;
        if !FILE_SYSTEMS_THAT_TRACK_MMAP.contains(&rustix::fs::fstatfs(&dir).ok()?.f_type) {
            return None;
        }

        let trusted_before = SystemTime::UNIX_EPOCH.elapsed().ok()?.saturating_sub(TIMESTAMP_MARGIN);
        rustix::fs::syncfs(&dir).ok()?;
        Some(Self {
            device: (stat.stx_dev_major, stat.stx_dev_minor),
            trusted_before: trusted_before.as_secs().cast_signed(),
        })
    }

    /// Returns the signature of a file if any later write is certain to change it.
    pub(super) fn trusted_signature(self, stat: &Statx) -> Option<Signature> {
        let is_synced = (stat.stx_dev_major, stat.stx_dev_minor) == self.device;
        (is_synced && stat.stx_ctime.tv_sec < self.trusted_before).then(|| signature(stat))
    }
}
