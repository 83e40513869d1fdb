//! Limits the total size of a directory's files with project quotas, which ext4 and XFS support.
//!
//! A project is a number that files have, and that new files inherit from their directory. Each container with a limit
//! has its own project number, derived from its id; the file system stores the limit.

use std::io;
use std::mem::{size_of, zeroed};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use fs_err as fs;
use hoist_registry::Error;
use rustix::fs::{CWD, FileType, Mode};

/// The first project number for containers. An administrator's projects usually count from one and are not affected.
const FIRST_PROJECT_ID: u32 = 0x4000_0000;
/// How many numbers to try if another container's project already has the first one.
const MAX_PROJECT_ID_PROBES: u32 = 64;
/// The size of the blocks in which quotas are counted.
const QUOTA_BLOCK_BYTES: u64 = 512;

/// `struct fsxattr`
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct FsXattr {
    flags: u32,
    extent_size: u32,
    extents: u32,
    project: u32,
    cow_extent_size: u32,
    padding: [u8; 8],
}

/// New files in the directory inherit the project.
const FS_XFLAG_PROJINHERIT: u32 = 0x200;
const GET_ATTRIBUTES: libc::Ioctl = read_of(31);
const SET_ATTRIBUTES: libc::Ioctl = write_of(32);

const fn read_of(number: u32) -> libc::Ioctl {
    (2 << 30 | (size_of::<FsXattr>() as u32) << 16 | (b'X' as u32) << 8 | number) as libc::Ioctl
}

const fn write_of(number: u32) -> libc::Ioctl {
    (1 << 30 | (size_of::<FsXattr>() as u32) << 16 | (b'X' as u32) << 8 | number) as libc::Ioctl
}

/// `struct fs_disk_quota`
#[repr(C)]
struct FsDiskQuota {
    version: i8,
    flags: i8,
    fields: u16,
    id: u32,
    blocks_hard: u64,
    blocks_soft: u64,
    inodes_hard: u64,
    inodes_soft: u64,
    blocks: u64,
    inodes: u64,
    rest: [u64; 7],
}

/// `struct fs_quota_statv`, of which only the beginning is used.
#[repr(C)]
struct FsQuotaStatv {
    version: i8,
    padding: u8,
    flags: u16,
    rest: [u64; 32],
}

const PROJECT_QUOTA_TYPE: u32 = 2;
const GET_QUOTA_STATE: u32 = command(8);
const GET_QUOTA: u32 = command(3);
const SET_QUOTA: u32 = command(4);
/// Limits of projects are enforced.
const PROJECT_QUOTA_ENFORCED: u16 = 1 << 5;

const fn command(number: u32) -> u32 {
    ((b'X' as u32) << 8 | number) << 8 | PROJECT_QUOTA_TYPE
}

/// Limits the total size of all future files in a new directory and in its subdirectories.
pub(crate) fn limit(dir: &Path, inside: &[&Path], id: &str, bytes: u64) -> Result<(), Error> {
    let none = |source| Error::NoQuota { path: dir.parent().unwrap_or(dir).to_owned(), source };
    let top = fs::File::open(dir).map_err(|e| Error::io("open", dir, e))?;
    // SAFETY: both structures only contain numbers, for which zero is valid.
    let (mut state, mut quota) = unsafe { (zeroed::<FsQuotaStatv>(), zeroed::<FsDiskQuota>()) };
    state.version = 1;
    quotactl(dir, &top, GET_QUOTA_STATE, 0, (&raw mut state).cast()).map_err(none)?;
    if state.flags & PROJECT_QUOTA_ENFORCED == 0 {
        return Err(none(io::Error::from(io::ErrorKind::Unsupported)));
    }
    let wish = id.get(..8).and_then(|digits| u32::from_str_radix(digits, 16).ok()).unwrap_or_default() >> 2;
    let mut projects =
        (0..MAX_PROJECT_ID_PROBES).map(|step| FIRST_PROJECT_ID | (wish.wrapping_add(step) & (FIRST_PROJECT_ID - 1)));
    let project = projects.find(|project| is_free(dir, &top, *project));
    let project = project.ok_or_else(|| none(io::Error::from(io::ErrorKind::QuotaExceeded)))?;
    (quota.version, quota.flags, quota.id) = (1, PROJECT_QUOTA_TYPE as i8, project);
    set_limit(&mut quota, bytes);
    quotactl(dir, &top, SET_QUOTA, project, (&raw mut quota).cast()).map_err(none)?;
    for path in std::iter::once(&dir).chain(inside) {
        let file = fs::File::open(path).map_err(|e| Error::io("open", *path, e))?;
        let change = || {
            let mut attributes = attributes(file.file())?;
            attributes.project = project;
            attributes.flags |= FS_XFLAG_PROJINHERIT;
            set_attributes(file.file(), &attributes)
        };
        change().map_err(none)?;
    }
    Ok(())
}

/// Removes the limit of a directory if it has one of Hoist's project numbers, which can then be used again.
pub(crate) fn remove_limit(dir: &Path) {
    let Ok(top) = fs::File::open(dir) else { return };
    let Ok(FsXattr { project, .. }) = attributes(top.file()) else { return };
    if project & FIRST_PROJECT_ID == 0 {
        return;
    }
    // SAFETY: the structure only contains numbers, for which zero is valid.
    let mut quota = unsafe { zeroed::<FsDiskQuota>() };
    (quota.version, quota.flags, quota.id) = (1, PROJECT_QUOTA_TYPE as i8, project);
    set_limit(&mut quota, 0);
    if let Err(error) = quotactl(dir, &top, SET_QUOTA, project, (&raw mut quota).cast()) {
        tracing::warn!(%error, project, directory = %dir.display(), "cannot remove a quota");
    }
}

fn set_limit(quota: &mut FsDiskQuota, bytes: u64) {
    /// The field mask that selects the soft and hard block limits.
    const BLOCK_LIMIT_FIELDS: u16 = 1 << 2 | 1 << 3;
    quota.fields = BLOCK_LIMIT_FIELDS;
    quota.blocks_hard = bytes.div_ceil(QUOTA_BLOCK_BYTES);
    quota.blocks_soft = quota.blocks_hard;
}

/// Returns whether a project number has neither files nor a limit. One that the file system does not know is free.
fn is_free(dir: &Path, top: &fs::File, project: u32) -> bool {
    // SAFETY: the structure only contains numbers, for which zero is valid.
    let mut quota = unsafe { zeroed::<FsDiskQuota>() };
    match quotactl(dir, top, GET_QUOTA, project, (&raw mut quota).cast()) {
        Ok(()) => quota.blocks_hard == 0 && quota.blocks == 0 && quota.inodes == 0,
        Err(_) => true,
    }
}

/// Calls quotactl for the file system of a directory; the command reads or writes `answer`.
fn quotactl(dir: &Path, top: &fs::File, command: u32, id: u32, answer: *mut libc::c_void) -> io::Result<()> {
    let answered = |result: libc::c_long| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) };
    // SAFETY: callers pass the structure that their command reads or writes, which lives through the call.
    let asked = answered(unsafe { libc::syscall(libc::SYS_quotactl_fd, top.as_raw_fd(), command, id, answer) });
    match asked {
        Err(error) if error.raw_os_error() == Some(libc::ENOSYS) => {}
        asked => return asked,
    }
    // Before Linux 5.14 the file system must be given by its device, so create a temporary node for it.
    let node = dir.with_extension("device");
    let device = top.metadata()?.dev();
    rustix::fs::mknodat(CWD, &node, FileType::BlockDevice, Mode::RUSR, device)?;
    let path = rustix::path::Arg::into_c_str(node.as_path());
    // SAFETY: as above, and the path ends with a zero byte.
    let asked = path
        .map_err(io::Error::from)
        .and_then(|path| answered(unsafe { libc::syscall(libc::SYS_quotactl, command, path.as_ptr(), id, answer) }));
    fs::remove_file(&node)?;
    asked
}

fn attributes(file: &impl AsFd) -> io::Result<FsXattr> {
    let mut attributes = FsXattr::default();
    // SAFETY: the call writes the structure for which it is defined.
    let result = unsafe { libc::ioctl(file.as_fd().as_raw_fd(), GET_ATTRIBUTES, &raw mut attributes) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(attributes) }
}

fn set_attributes(file: &impl AsFd, attributes: &FsXattr) -> io::Result<()> {
    // SAFETY: the call reads the structure for which it is defined.
    let result = unsafe { libc::ioctl(file.as_fd().as_raw_fd(), SET_ATTRIBUTES, attributes) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn structs_match_the_kernel_layout() {
        assert_eq!((size_of::<FsXattr>(), size_of::<FsDiskQuota>()), (28, 112));
        assert_eq!((GET_ATTRIBUTES as u32, SET_ATTRIBUTES as u32), (0x801c_581f, 0x401c_5820));
        assert_eq!(command(4), 0x0058_0402);
    }

    #[test]
    fn quota_on_tmpfs_is_rejected() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let error = limit(dir.path(), &[], "0123456789", 1 << 20).unwrap_err();
        assert_matches!(error, Error::NoQuota { .. }, "{error}");
        remove_limit(dir.path());
    }
}
