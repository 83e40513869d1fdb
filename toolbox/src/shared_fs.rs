//! Recognises file systems that several machines share.

use std::path::Path;

/// NFS, SMB, CIFS, Ceph, Lustre, GPFS, BeeGFS, 9P, and FUSE, which includes GlusterFS and SSHFS.
const SHARED_FILE_SYSTEMS: [i64; 9] =
    [0x6969, 0xfe53_4d42, 0xff53_4d42, 0x00c3_6400, 0x0bd0_0bd0, 0x4750_4653, 0x1983_0326, 0x0102_1997, 0x6573_5546];

/// Returns whether a path is on such a file system, or would be if it were created.
pub fn is_on_shared_file_system(path: &Path) -> bool {
    let nearest = path.ancestors().find_map(|ancestor| rustix::fs::statfs(ancestor).ok());
    nearest.is_some_and(|found| SHARED_FILE_SYSTEMS.contains(&found.f_type))
}
