//! Checks the file system that contains images, containers and volumes.

use std::path::Path;

use rustix::fs::{Dir, FileType, Mode, OFlags, StatVfs};

use super::CheckFinding;

const STORAGE_CHECK_NAME: &str = "storage";
/// `f_type` in statfs(2) of file systems that cannot be the upper layer of an overlay.
const UNSUPPORTED_FILE_SYSTEMS: [(i64, &str); 5] =
    [(0x6969, "NFS"), (0xfe53_4d42, "SMB"), (0xff53_4d42, "CIFS"), (0x6573_5546, "FUSE"), (0x794c_7630, "overlay")];
/// The number of free bytes below which pulls and builds are expected to fail.
const MIN_FREE_BYTES: u64 = 2 << 30;

/// Checks the data root, or the directory in which it will be created.
pub(super) fn check(data_root: &Path) -> Vec<CheckFinding> {
    let place = data_root.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("/"));
    let shown = data_root.display();
    let mut found = Vec::new();
    if let Ok(system) = rustix::fs::statfs(place)
        && let Some((_, name)) = UNSUPPORTED_FILE_SYSTEMS.iter().find(|(kind, _)| *kind == system.f_type)
    {
        found.push(CheckFinding::problem(
            STORAGE_CHECK_NAME,
            format!("{shown} is on {name}, which does not support unpacked images"),
            "use a directory on a local disk: hoist daemon --data-root DIRECTORY",
        ));
    }
    if !stores_types(place) {
        found.push(CheckFinding::problem(
            STORAGE_CHECK_NAME,
            format!("the file system of {shown} does not store file types, so removed files would reappear"),
            "recreate the XFS file system with: mkfs.xfs -n ftype=1",
        ));
    }
    if let Ok(room) = rustix::fs::statvfs(place) {
        found.extend(fullness(&shown.to_string(), &room));
    }
    if found.is_empty() {
        found.push(CheckFinding::good(
            STORAGE_CHECK_NAME,
            format!("{shown} has enough free space on a suitable file system"),
        ));
    }
    found
}

fn fullness(place: &str, room: &StatVfs) -> Option<CheckFinding> {
    let free = room.f_bavail * room.f_frsize;
    let remedy = "hoist system prune -a, or a larger disk";
    if free < MIN_FREE_BYTES {
        let told = format!("{place} has only {} MB of free space, so pulls and builds will fail", free >> 20);
        return Some(CheckFinding::problem(STORAGE_CHECK_NAME, told, remedy));
    }
    // File systems without a fixed number of files report 0.
    if room.f_files > 0 && room.f_favail < room.f_files / 50 {
        let told = format!("{place} has room for only {} more files, so pulls and builds will fail", room.f_favail);
        return Some(CheckFinding::problem(STORAGE_CHECK_NAME, told, remedy));
    }
    None
}

/// Returns whether directory listings contain the types of files. An empty directory counts as if they did.
fn stores_types(place: &Path) -> bool {
    let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC;
    let Ok(dir) = rustix::fs::open(place, flags, Mode::empty()).and_then(Dir::new) else { return true };
    !dir.flatten()
        .any(|entry| entry.file_type() == FileType::Unknown && !matches!(entry.file_name().to_bytes(), b"." | b".."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("file"), "").unwrap();
        assert!(stores_types(dir.path()));
        let mut room = rustix::fs::statvfs(dir.path()).unwrap();
        (room.f_frsize, room.f_bavail, room.f_files, room.f_favail) = (4096, 1 << 20, 1000, 500);
        assert_eq!(fullness("/x", &room), None);
        room.f_favail = 1;
        assert!(fullness("/x", &room).unwrap().told.contains("only 1 more files"));
        room.f_bavail = 1 << 10;
        assert_eq!(
            fullness("/x", &room).unwrap().told,
            "/x has only 4 MB of free space, so pulls and builds will fail"
        );
    }
}
