//! The changes in a container's files, without those that the engine has made.

use hoist_image::{ChangeKind, FileChange};

use crate::model::STANDARD_FILES;

/// Mount points that exist in every container. If the image lacks them, they are created empty; Docker counts them as
/// part of the image.
const STANDARD_MOUNT_POINTS: [&str; 9] =
    ["/dev", "/dev/mqueue", "/dev/pts", "/dev/shm", "/etc/hostname", "/etc/hosts", "/etc/resolv.conf", "/proc", "/sys"];

/// Leaves out the mount points, also those of devices, the standard files, and directories that changed only because of them.
pub(crate) fn without_mount_points(mut changes: Vec<FileChange>, of_devices: &[String]) -> Vec<FileChange> {
    let is_place = |change: &FileChange| {
        let path = change.path.as_str();
        change.kind == ChangeKind::Added
            && (STANDARD_MOUNT_POINTS.contains(&path)
                || STANDARD_FILES.contains(&path)
                || of_devices.contains(&change.path))
    };
    let parents: Vec<String> = changes
        .iter()
        .filter(|change| is_place(change))
        .filter_map(|change| change.path.rsplit_once('/').map(|(parent, _)| parent.to_owned()))
        .collect();
    changes.retain(|change| !is_place(change));
    for parent in parents {
        let below = format!("{parent}/");
        if !changes.iter().any(|change| change.path.starts_with(&below)) {
            changes.retain(|change| change.path != parent);
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(list: &[(&str, ChangeKind)]) -> Vec<FileChange> {
        list.iter().map(|(path, kind)| FileChange { path: (*path).to_owned(), kind: *kind }).collect()
    }

    #[test]
    fn mount_points_are_not_reported_as_changes() {
        use ChangeKind::{Added, Deleted, Modified};
        let made = [("/dev", Added), ("/etc", Modified), ("/etc/hosts", Added), ("/proc", Added), ("/sys", Added)];
        assert_eq!(without_mount_points(changes(&made), &[]), []);
        let mixed = [("/etc", Modified), ("/etc/hosts", Added), ("/etc/passwd", Modified), ("/proc", Deleted)];
        let left = [("/etc", Modified), ("/etc/passwd", Modified), ("/proc", Deleted)];
        assert_eq!(without_mount_points(changes(&mixed), &[]), changes(&left));
        assert_eq!(
            without_mount_points(changes(&[("/etc", Modified)]), &[]),
            changes(&[("/etc", Modified)]),
            "the container did that"
        );
        let library = [("/usr/lib64", Modified), ("/usr/lib64/libcuda.so.1", Added)];
        assert_eq!(without_mount_points(changes(&library), &["/usr/lib64/libcuda.so.1".to_owned()]), []);
    }
}
