//! A hint to the file system that the contents of a directory are unrelated to each other.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{IFlags, Mode, OFlags};

/// Makes ext4 without a journal spread the subdirectories of `dir` over the disk (attribute `T`, chattr(1)), as it does
/// for `/home`. Otherwise layers and containers share a block group. As they are created and removed as a whole, each
/// new file must then skip all inodes of the group that were freed in the last minutes. With a journal there is no such
/// search, and spreading directories has a cost. Other file systems do not know the attribute, so failures are ignored.
pub fn spread_subdirectories(dir: &Path) {
    if has_journal(dir) {
        return;
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let Ok(dir) = rustix::fs::open(dir, flags, Mode::empty()) else { return };
    if let Ok(now) = rustix::fs::ioctl_getflags(&dir)
        && !now.contains(IFlags::TOPDIR)
    {
        let _ = rustix::fs::ioctl_setflags(&dir, now | IFlags::TOPDIR);
    }
}

/// Returns whether the kernel keeps a journal for the disk of `path` (`/proc/fs/jbd2/<disk>-<inode>`).
fn has_journal(path: &Path) -> bool {
    let Ok(look) = std::fs::metadata(path) else { return true };
    let (major, minor) = (rustix::fs::major(look.dev()), rustix::fs::minor(look.dev()));
    let Ok(disk) = std::fs::read_link(format!("/sys/dev/block/{major}:{minor}")) else { return true };
    let Some(disk) = disk.file_name().map(|name| format!("{}-", name.to_string_lossy())) else { return true };
    let journals = std::fs::read_dir("/proc/fs/jbd2").into_iter().flatten().flatten();
    journals.map(|entry| entry.file_name()).any(|name| name.to_string_lossy().starts_with(&disk))
}
