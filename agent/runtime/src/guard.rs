//! Keeps our own executable out of a container's reach.
//!
//! A process that enters a container is visible there as `/proc/<pid>/exe`, and a hostile image can make us execute
//! ourselves inside it. If that file were the one on the host's disk, the container could open it for writing and
//! replace it. So everything that enters containers runs from a copy that nobody can write to.

use std::ffi::{CString, OsString};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;

use rustix::fs::{CWD, MemfdFlags, Mode, OFlags, SealFlags, StatVfsMountFlags};

use crate::sys::{self, MOUNT_ATTR_RDONLY, MountAttr};

const SELF_EXE_PATH: &std::ffi::CStr = c"/proc/self/exe";

/// Must be the first statement of `main`: if this process was started as one of our own helpers, runs that helper and
/// never returns. Otherwise does nothing.
pub fn guard() {
    crate::supervisor::run_if_zygote();
}

/// Returns a descriptor of our own executable that cannot be written through, to be started with `execveat` and an
/// empty path: a detached read-only mount of the file, or a sealed copy in memory if the kernel does not support such a
/// mount.
///
/// # Errors
/// Fails if neither the mount nor the copy can be created.
pub fn sealed_self() -> io::Result<OwnedFd> {
    read_only_mount().or_else(|_| sealed_copy())
}

fn read_only_mount() -> io::Result<OwnedFd> {
    let mount = sys::clone_tree(CWD, SELF_EXE_PATH, false, true)?;
    let attr = MountAttr { set: MOUNT_ATTR_RDONLY, ..MountAttr::default() };
    sys::mount_setattr(mount.as_fd(), false, attr)?;
    Ok(mount)
}

fn sealed_copy() -> io::Result<OwnedFd> {
    let own = rustix::fs::openat(CWD, SELF_EXE_PATH, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
    sealed_program(c"hoist", std::fs::File::from(own))
}

/// Copies a program into a file in memory that cannot be changed.
pub(crate) fn sealed_program(name: &std::ffi::CStr, mut program: impl io::Read) -> io::Result<OwnedFd> {
    // Systems that forbid executable memory files by default require this flag.
    const MFD_EXEC: MemfdFlags = MemfdFlags::from_bits_retain(0x10);
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let copy = rustix::fs::memfd_create(name, flags | MFD_EXEC).or_else(|_| rustix::fs::memfd_create(name, flags))?;
    let mut copy = std::fs::File::from(copy);
    io::copy(&mut program, &mut copy)?;
    rustix::fs::fcntl_add_seals(&copy, SealFlags::WRITE | SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)?;
    Ok(copy.into())
}

/// Returns whether this process already runs from a sealed descriptor, or from a read-only file system.
fn is_sealed() -> bool {
    let Ok(own) = rustix::fs::openat(CWD, SELF_EXE_PATH, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()) else {
        return false;
    };
    rustix::fs::fstatvfs(&own).is_ok_and(|stat| stat.f_flag.contains(StatVfsMountFlags::RDONLY))
        || rustix::fs::fcntl_get_seals(&own).is_ok_and(|seals| seals.contains(SealFlags::WRITE))
}

/// Re-executes this binary from a sealed descriptor, with the same arguments and environment. Returns only if it
/// already runs from one, or on failure.
pub(crate) fn reexec_sealed() -> io::Result<()> {
    if is_sealed() {
        return Ok(());
    }
    let program = sealed_self()?;
    let c_string =
        |text: OsString| CString::new(text.into_vec()).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput));
    let args = std::env::args_os().map(c_string).collect::<io::Result<Vec<_>>>()?;
    let env = std::env::vars_os()
        .map(|(mut key, value)| {
            key.push("=");
            key.push(value);
            c_string(key)
        })
        .collect::<io::Result<Vec<_>>>()?;
    Err(sys::fexecve(program.as_fd(), &args, &env))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn cannot_be_written(program: OwnedFd) {
        let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&program));
        let error = std::fs::OpenOptions::new().write(true).open(&path).unwrap_err();
        // Writing to a running binary only fails because it is busy; a sealed binary, or one on a read-only mount, is
        // never writable.
        assert_matches!(error.raw_os_error(), Some(libc::EROFS | libc::ETXTBSY | libc::EPERM), "{error}");
        let code = std::fs::read(&path).unwrap();
        assert_eq!(code[..4], *b"\x7fELF");
    }

    #[test]
    #[ignore = "needs root; tests/run runs it"]
    fn a_read_only_mount_cannot_be_written() {
        cannot_be_written(read_only_mount().unwrap());
    }

    #[test]
    fn a_sealed_copy_cannot_be_written() {
        let copy = sealed_copy().unwrap();
        let error = rustix::io::pwrite(&copy, b"x", 0).unwrap_err();
        assert_eq!(error, rustix::io::Errno::PERM);
    }
}
