//! Opens a proc file system that no image and no mount can replace.
//!
//! Writes under `/proc` (security labels, sysctls) decide how well the container is isolated. A mount or a symbolic
//! link of the image could redirect such a write. So it is made through our own detached proc mount. If the kernel does
//! not allow one, the host's is used after a check that it is genuine, and never across another mount.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags};

/// A proc file system, opened on first use.
#[derive(Debug, Default)]
pub(crate) struct Procfs {
    root: Option<OwnedFd>,
}

impl Procfs {
    /// Creates a handle for the pid namespace that the caller is in when the handle is first used.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    fn root(&mut self) -> io::Result<BorrowedFd<'_>> {
        if self.root.is_none() {
            self.root = Some(match private() {
                Ok(root) => root,
                Err(_) => verified_host()?,
            });
        }
        Ok(self.root.as_ref().expect("it has just been set").as_fd())
    }

    /// Opens a file below the root.
    pub(crate) fn open(&mut self, path: &str, flags: OFlags) -> io::Result<OwnedFd> {
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_XDEV | ResolveFlags::NO_MAGICLINKS;
        Ok(rustix::fs::openat2(self.root()?, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve)?)
    }

    /// Writes a file below the root in a single call.
    pub(crate) fn write(&mut self, path: &str, value: &[u8]) -> io::Result<()> {
        let file = self.open(path, OFlags::WRONLY | OFlags::NOFOLLOW)?;
        let written = rustix::io::write(&file, value)?;
        if written == value.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
    }

    /// Returns whether a file exists.
    pub(crate) fn exists(&mut self, path: &str) -> bool {
        self.open(path, OFlags::PATH).is_ok()
    }
}

/// Returns a new, detached proc mount.
fn private() -> io::Result<OwnedFd> {
    let fs = rustix::mount::fsopen("proc", FsOpenFlags::FSOPEN_CLOEXEC)?;
    rustix::mount::fsconfig_create(&fs)?;
    let attrs =
        MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NODEV | MountAttrFlags::MOUNT_ATTR_NOEXEC;
    Ok(rustix::mount::fsmount(&fs, FsMountFlags::FSMOUNT_CLOEXEC, attrs)?)
}

/// Opens the host's `/proc`, if it is the root of a proc file system.
pub(crate) fn verified_host() -> io::Result<OwnedFd> {
    const PROC_ROOT_INODE: u64 = 1;
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let root = rustix::fs::open("/proc", flags, Mode::empty())?;
    let real = rustix::fs::fstatfs(&root)?.f_type == libc::PROC_SUPER_MAGIC
        && rustix::fs::fstat(&root)?.st_ino == PROC_ROOT_INODE;
    if real { Ok(root) } else { Err(io::Error::other("/proc is not a proc file system")) }
}

/// Returns all processes that are visible to this process.
pub(crate) fn processes() -> Vec<i32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Returns the processes in the pid namespace of `pid`.
#[must_use]
pub fn pids_in_same_namespace(pid: i32) -> Vec<i32> {
    let namespace = |pid: i32| std::fs::read_link(format!("/proc/{pid}/ns/pid")).ok();
    let Some(own) = namespace(pid) else { return Vec::new() };
    processes().into_iter().filter(|other| namespace(*other).as_ref() == Some(&own)).collect()
}

/// Returns the path of a sysctl below `sys`. Dots are separators, unless the name contains slashes: then slashes are
/// the separators, and a dot is part of a name, as in `net/ipv4/conf/eth0.1/forwarding`.
pub(crate) fn sysctl_path(name: &str) -> Option<String> {
    let path = if name.contains('/') { name.to_owned() } else { name.replace('.', "/") };
    let fine = !path.is_empty()
        && CString::new(path.as_str()).is_ok()
        && Path::new(&path).components().all(|part| matches!(part, std::path::Component::Normal(_)));
    fine.then(|| format!("sys/{path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sysctl_names_become_paths() {
        assert_eq!(sysctl_path("net.ipv4.ip_forward").as_deref(), Some("sys/net/ipv4/ip_forward"));
        assert_eq!(
            sysctl_path("net/ipv4/conf/eth0.1/forwarding").as_deref(),
            Some("sys/net/ipv4/conf/eth0.1/forwarding")
        );
        for bad in ["", "/kernel", "../kernel", "a/../b", "a\0b"] {
            assert_eq!(sysctl_path(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn procfs_paths_resolve_only_inside_proc() {
        let mut proc = Procfs::new();
        assert!(proc.exists("self/status"));
        assert!(!proc.exists("../etc/passwd"));
    }
}
