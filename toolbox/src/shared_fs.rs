//! Recognises file systems that several machines share.

use std::path::Path;

use crate::mount_table;

/// NFS, SMB, CIFS, Ceph, Lustre, GPFS, BeeGFS and 9P.
const SHARED_FILE_SYSTEMS: [i64; 8] =
    [0x6969, 0xfe53_4d42, 0xff53_4d42, 0x00c3_6400, 0x0bd0_0bd0, 0x4750_4653, 0x1983_0326, 0x0102_1997];
const FUSE: i64 = 0x6573_5546;
/// FUSE on a block device, as for NTFS and exFAT. A subtype may follow.
const FUSE_ON_A_DISK: &str = "fuseblk";
/// These join a machine's own disks or directories. Any other FUSE may be a network's, as GlusterFS and SSHFS are.
const LOCAL_FUSE_TYPES: [&str; 5] =
    ["fuse.fuse-overlayfs", "fuse.mergerfs", "fuse.mhddfs", "fuse.shfs", "fuse.unionfs"];

/// Returns whether a path is on such a file system, or would be if it were created.
pub fn is_on_shared_file_system(path: &Path) -> bool {
    let nearest = path.ancestors().find_map(|ancestor| Some((ancestor, rustix::fs::statfs(ancestor).ok()?.f_type)));
    match nearest {
        Some((existing, FUSE)) => !mount_type(existing).is_some_and(|name| is_local_fuse(&name)),
        Some((_, magic)) => SHARED_FILE_SYSTEMS.contains(&magic),
        None => false,
    }
}

fn is_local_fuse(mount_type: &str) -> bool {
    mount_type.starts_with(FUSE_ON_A_DISK) || LOCAL_FUSE_TYPES.contains(&mount_type)
}

fn mount_type(path: &Path) -> Option<String> {
    let number = rustix::fs::stat(path).ok()?.st_dev;
    let device = format!("{}:{}", rustix::fs::major(number), rustix::fs::minor(number));
    mount_table::current().ok()?.into_iter().find(|mount| mount.device == device).map(|mount| mount.fs_type)
}
