//! An asynchronous connection to a supervisor.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use hoist_runtime::supervisor::{ReceivedMessage, SupervisorReply, SupervisorRequest, connect, receive, send};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use tokio::io::unix::AsyncFd;

/// A connection that carries requests and replies.
#[derive(Debug)]
pub(crate) struct SupervisorChannel {
    socket: AsyncFd<OwnedFd>,
}

impl SupervisorChannel {
    /// Creates a connected pair; the second end is for a supervisor that is about to start.
    pub(crate) fn pair() -> io::Result<(Self, OwnedFd)> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (ours, theirs) = rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        Ok((Self { socket: crate::io::register_async_fd(ours)? }, theirs))
    }

    /// Connects to the supervisor of the container with that run directory.
    pub(crate) fn open(run_dir: &Path) -> io::Result<Self> {
        Ok(Self { socket: crate::io::register_async_fd(connect(run_dir)?)? })
    }

    pub(crate) async fn send_request(&self, request: &SupervisorRequest, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        loop {
            let mut ready = self.socket.writable().await?;
            match ready.try_io(|socket| send(socket.as_fd(), request, fds)) {
                Ok(result) => return result,
                Err(_) => continue,
            }
        }
    }

    /// Receives the next reply, or `None` once the supervisor has exited.
    pub(crate) async fn receive_reply(&self) -> io::Result<Option<ReceivedMessage<SupervisorReply>>> {
        loop {
            let mut ready = self.socket.readable().await?;
            match ready.try_io(|socket| receive(socket.as_fd())) {
                Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(None),
                Ok(result) => return result,
                Err(_) => continue,
            }
        }
    }

    /// Sends a request and waits for a plain reply.
    pub(crate) async fn round_trip(&self, request: &SupervisorRequest, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        self.send_request(request, fds).await?;
        match self.receive_reply().await?.map(|received| received.message) {
            Some(SupervisorReply::Done) => Ok(()),
            Some(SupervisorReply::Refused { message }) => Err(io::Error::other(message)),
            Some(_) => Err(io::Error::other("unexpected reply from the container's supervisor")),
            None => Err(io::Error::other("the container has just exited")),
        }
    }
}

/// Sends a single request to the supervisor of the container with that run directory.
pub(crate) async fn request_supervisor(
    run_dir: &Path,
    request: &SupervisorRequest,
    fds: &[BorrowedFd<'_>],
) -> io::Result<()> {
    SupervisorChannel::open(run_dir)?.round_trip(request, fds).await
}
