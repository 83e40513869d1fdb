//! Creates, enters and pins network namespaces.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::path::Path;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};

/// Runs `f` in a separate thread that has entered `namespace`.
///
/// The thread exits when `f` returns, so that no shared thread is ever in the wrong namespace.
pub(crate) fn run_in_namespace<T: Send>(
    namespace: BorrowedFd<'_>,
    f: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    in_thread(|| {
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        f()
    })
}

/// Connects to a port in the namespace that is pinned to a path; the port may be open on a loopback address only.
/// Blocks.
///
/// # Errors
/// Fails if nothing is listening on the port.
pub fn connect(pinned: &Path, port: u16) -> io::Result<std::net::TcpStream> {
    let namespace = File::open(pinned)?;
    run_in_namespace(namespace.as_fd(), || connect_local(port))
}

/// Connects to a port in this process's own namespace. Blocks.
///
/// # Errors
/// Fails if nothing is listening on the port.
pub fn connect_local(port: u16) -> io::Result<std::net::TcpStream> {
    use std::net::{Ipv4Addr, Ipv6Addr, TcpStream};
    TcpStream::connect((Ipv4Addr::LOCALHOST, port))
        .or_else(|error| TcpStream::connect((Ipv6Addr::LOCALHOST, port)).map_err(|_| error))
}

/// Creates a TCP socket in a namespace, or in this process's own. Blocks briefly.
///
/// # Errors
/// Fails if the namespace no longer exists.
pub fn tcp_socket(namespace: Option<&Path>, ipv6: bool) -> io::Result<tokio::net::TcpSocket> {
    let create = if ipv6 { tokio::net::TcpSocket::new_v6 } else { tokio::net::TcpSocket::new_v4 };
    match namespace {
        Some(path) => run_in_namespace(File::open(path)?.as_fd(), create),
        None => create(),
    }
}

/// Creates a namespace and runs `f` in it. The namespace exists as long as the returned file.
pub(crate) fn create<T: Send>(f: impl FnOnce() -> io::Result<T> + Send) -> io::Result<(File, T)> {
    in_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET)?;
        // Use `thread-self`, because `self` refers to the process's first thread.
        let file = File::open("/proc/thread-self/ns/net")?;
        Ok((file, f()?))
    })
}

fn in_thread<T: Send>(f: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("netns".into()).spawn_scoped(scope, f)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Pins a namespace to a path, so that it exists without any process.
///
/// Replaces any existing file, such as one left behind by a crash.
pub(crate) fn pin(namespace: impl AsFd, path: &Path) -> io::Result<()> {
    File::create(path)?;
    let source = format!("/proc/self/fd/{}", namespace.as_fd().as_raw_fd());
    mount(Some(source.as_str()), path, None::<&str>, MsFlags::MS_BIND, None::<&str>)
        .inspect_err(|_| _ = std::fs::remove_file(path))
        .map_err(io::Error::from)
}

/// Removes a pin. The kernel removes the namespace with its links once no process uses it. Succeeds if the path does
/// not exist or is not a pin.
pub(crate) fn unpin(path: &Path) -> io::Result<()> {
    match umount2(path, MntFlags::MNT_DETACH) {
        Ok(()) | Err(nix::Error::EINVAL | nix::Error::ENOENT) => {}
        Err(errno) => return Err(errno.into()),
    }
    match std::fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

/// Returns whether a namespace is pinned to the path.
pub(crate) fn is_pinned(path: &Path) -> bool {
    /// `NSFS_MAGIC` in linux/magic.h.
    const NSFS: u64 = 0x6e73_6673;
    nix::sys::statfs::statfs(path).is_ok_and(|s| s.filesystem_type().0 as u64 == NSFS)
}
