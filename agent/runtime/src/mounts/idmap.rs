//! User namespaces that exist only to carry the map of an id-mapped mount.

use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{CWD, Mode, OFlags};

use crate::launch::plan::{CLONE_NEWUSER, IdRange};
use crate::sys;

/// Returns the lines of a map as the kernel expects them.
pub(crate) fn map_text(map: &[IdRange]) -> String {
    use std::fmt::Write as _;
    let mut text = String::new();
    for range in map {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{} {} {}", range.container, range.host, range.size);
    }
    text
}

/// Writes the maps of the user namespace whose first process is `pid`.
pub(crate) fn write_maps(pid: i32, uid: &[IdRange], gid: &[IdRange]) -> io::Result<()> {
    // One write each: the kernel accepts a map only once and as a whole.
    let write = |file: &str, text: &str| {
        std::fs::write(format!("/proc/{pid}/{file}"), text)
            .map_err(|error| io::Error::new(error.kind(), format!("{file} of process {pid}: {error}")))
    };
    match write("gid_map", &map_text(gid)) {
        Ok(()) => {}
        // Without CAP_SETGID outside, groups can be mapped only after the right to drop them is given up.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            write("setgroups", "deny")?;
            write("gid_map", &map_text(gid))?;
        }
        Err(error) => return Err(error),
    }
    write("uid_map", &map_text(uid))
}

/// Returns a user namespace that has these maps and contains no processes.
pub(crate) fn namespace(uid: &[IdRange], gid: &[IdRange]) -> io::Result<OwnedFd> {
    let (hold, release) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?;
    // SAFETY: `launch` requires a process with a single thread; the child only waits.
    match unsafe { sys::fork(CLONE_NEWUSER, None) }? {
        sys::ForkOutcome::Child => {
            drop(release);
            let _ = rustix::io::read(&hold, &mut [0; 1]);
            sys::exit_now(0)
        }
        sys::ForkOutcome::Parent { pid, .. } => {
            let result = write_maps(pid, uid, gid).and_then(|()| open_user(pid));
            drop(release);
            sys::waitpid(pid)?;
            result
        }
    }
}

/// Opens the user namespace of a process.
pub(crate) fn open_user(pid: i32) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(CWD, format!("/proc/{pid}/ns/user"), flags, Mode::empty())?)
}
