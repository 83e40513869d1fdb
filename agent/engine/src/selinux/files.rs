//! Changes the labels of files that are mounted into containers.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Dir, FileType, Mode, OFlags, Stat, XattrFlags};
use rustix::io::Errno;

use super::context::SelinuxContext;

const SELINUX_XATTR: &str = "security.selinux";
/// Marks a layer whose files all have their label. Attributes with this prefix never become part of an image.
const RELABELED_XATTR: &str = "user.hoist.selinux";

/// Paths whose labels the machine needs in order to work. Directories below them may be relabelled.
const PROTECTED_SYSTEM_DIRS: [&str; 24] = [
    "/",
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/etc/passwd",
    "/etc/pki",
    "/etc/shadow",
    "/home",
    "/lib",
    "/lib64",
    "/media",
    "/opt",
    "/proc",
    "/root",
    "/run",
    "/sbin",
    "/srv",
    "/sys",
    "/tmp",
    "/usr",
    "/var",
    "/var/lib",
    "/var/log",
];

/// Which containers may use relabelled files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LabelSharing {
    /// Only containers with the label's categories.
    Private,
    All,
}

/// Returns whether a path is one of the system's, the daemon's home, or one of `more`. Compares the files themselves,
/// because a link or a mount gives them other names.
pub(crate) fn is_system_directory(path: &Path, more: &[&Path]) -> bool {
    rustix::fs::stat(path).is_ok_and(|stat| is_among(&stat, &system(more)))
}

fn system(more: &[&Path]) -> Vec<Stat> {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let paths = PROTECTED_SYSTEM_DIRS.iter().map(Path::new).chain(home.as_deref()).chain(more.iter().copied());
    paths.filter_map(|path| rustix::fs::stat(path).ok()).collect()
}

fn is_among(stat: &Stat, others: &[Stat]) -> bool {
    others.iter().any(|other| (other.st_dev, other.st_ino) == (stat.st_dev, stat.st_ino))
}

/// Gives a label to a file, or to a directory with everything in it. Leaves out the system's directories, those in
/// `spared`, and file systems without labels.
pub(crate) fn relabel(path: &Path, label: &str, sharing: LabelSharing, spared: &[&Path]) -> io::Result<()> {
    let label = match SelinuxContext::parse(label) {
        Some(context) if sharing == LabelSharing::All => {
            SelinuxContext { level: context.level.and_then(|level| level.split(':').next()), ..context }.to_string()
        }
        _ => label.to_owned(),
    };
    walk(path, &system(spared), &mut |file| set(file, &label)).map_err(|error| {
        let error = io::Error::from(error);
        io::Error::new(
            error.kind(),
            format!("cannot relabel {} with the SELinux label {label}: {error}", path.display()),
        )
    })
}

/// Labels a layer, which never changes, unless that was done before.
///
/// The label of an overlay is not enough: when a program changes the protection of its memory, as every program with
/// glibc does, the kernel checks the label of the file in the layer.
pub(crate) fn relabel_layer(path: &Path, label: &str) -> io::Result<()> {
    // The mark is no longer valid if it was copied to another directory, or if `restorecon` has reset the labels.
    let mark = || {
        Some([rustix::fs::stat(path).ok()?.st_ino.to_string().into_bytes(), attribute(path, SELINUX_XATTR)?].concat())
    };
    if attribute(path, RELABELED_XATTR).is_some_and(|done| Some(done) == mark()) {
        return Ok(());
    }
    relabel(path, label, LabelSharing::All, &[])?;
    // Without the mark, the next start only takes longer.
    let _ = rustix::fs::setxattr(path, RELABELED_XATTR, &mark().unwrap_or_default(), XattrFlags::empty());
    Ok(())
}

fn attribute(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = [0; 256];
    let length = rustix::fs::getxattr(path, name, &mut value).ok()?;
    Some(value[..length].to_vec())
}

/// Calls `each` for all files, and enters the directories for which it returns true. Uses descriptors throughout: a
/// running container could replace a directory with a link to the machine's files in the meantime.
fn walk(
    top: &Path,
    spared: &[Stat],
    each: &mut dyn FnMut(BorrowedFd<'_>) -> rustix::io::Result<bool>,
) -> rustix::io::Result<()> {
    let mut visit = |file: OwnedFd| -> rustix::io::Result<Option<Dir>> {
        let stat = rustix::fs::fstat(&file)?;
        if is_among(&stat, spared) || !each(file.as_fd())? || !FileType::from_raw_mode(stat.st_mode).is_dir() {
            return Ok(None);
        }
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Dir::new(rustix::fs::openat(&file, ".", flags, Mode::empty())?).map(Some)
    };
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let mut open = Vec::from_iter(visit(rustix::fs::open(top, flags, Mode::empty())?)?);
    while let Some(dir) = open.last_mut() {
        let Some(entry) = dir.next().transpose()? else {
            open.pop();
            continue;
        };
        if matches!(entry.file_name().to_bytes(), b"." | b"..") {
            continue;
        }
        match rustix::fs::openat(dir.fd()?, entry.file_name(), flags | OFlags::NOFOLLOW, Mode::empty())
            .and_then(&mut visit)
        {
            // Another container has removed the file in the meantime.
            Err(Errno::NOENT) => {}
            below => open.extend(below?),
        }
    }
    Ok(())
}

/// Labels one file; returns false if its file system has no labels for single files.
fn set(file: BorrowedFd<'_>, label: &str) -> rustix::io::Result<bool> {
    // The calls for attributes do not accept this kind of descriptor. Its path leads to the file itself, even to a link.
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    // Reading is much cheaper than writing, and at most starts nothing has to change.
    let value = format!("{label}\0");
    if attribute(Path::new(&path), SELINUX_XATTR).is_some_and(|old| old == value.as_bytes() || old == label.as_bytes())
    {
        return Ok(true);
    }
    match rustix::fs::setxattr(&path, SELINUX_XATTR, value.as_bytes(), XattrFlags::empty()) {
        Err(Errno::OPNOTSUPP) => Ok(false),
        other => other.map(|()| true),
    }
}

/// Gives the sockets that `make` creates a container's process label, so that the container may connect to them.
pub(crate) fn with_socket_label<T>(label: &str, make: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    const SOCKCREATE_PATH: &str = "/proc/thread-self/attr/sockcreate";
    if label.is_empty() {
        return make();
    }
    fs_err::write(SOCKCREATE_PATH, label)?;
    let made = make();
    fs_err::write(SOCKCREATE_PATH, "\n")?;
    made
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_directories_are_detected_through_aliases() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/etc", dir.path().join("link")).unwrap();
        for path in [Path::new("/usr/"), Path::new("/var/lib/.."), &dir.path().join("link")] {
            assert!(is_system_directory(path, &[]), "{path:?}");
        }
        assert!(!is_system_directory(dir.path(), &[]) && is_system_directory(dir.path(), &[dir.path()]));
    }

    #[test]
    fn walk_skips_symlinks_and_excluded_directories() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        for name in ["top/a/b", "top/spared/c", "outside/d"] {
            std::fs::create_dir_all(path(name)).unwrap();
        }
        std::os::unix::fs::symlink(path("outside"), path("top/link")).unwrap();
        let mut seen = Vec::new();
        let mut note = |file: BorrowedFd<'_>| {
            seen.push(std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).unwrap());
            Ok(true)
        };
        walk(&path("top"), &system(&[&path("top/spared")]), &mut note).unwrap();
        seen.sort();
        assert_eq!(seen, ["top", "top/a", "top/a/b", "top/link"].map(path));
    }
}
