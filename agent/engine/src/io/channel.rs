//! An asynchronous connection to a supervisor.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use hoist_runtime::supervisor::{ReceivedMessage, SupervisorReply, SupervisorRequest, connect, receive, send};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use tokio::io::unix::AsyncFd;

use crate::EngineError;

/// Why a supervisor has not served a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SupervisorError {
    /// The engine takes a container for running until it has cleaned up after it, so any request can meet this.
    #[error("the container has just exited")]
    Exited,
    #[error("{0}")]
    Refused(String),
    #[error("unexpected reply from the container's supervisor")]
    UnexpectedReply,
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for SupervisorError {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, NotFound};
        match error.kind() {
            NotFound | ConnectionRefused | ConnectionReset | BrokenPipe => Self::Exited,
            _ => Self::Io(error),
        }
    }
}

impl From<SupervisorError> for EngineError {
    fn from(error: SupervisorError) -> Self {
        match error {
            SupervisorError::Exited => Self::Conflict(error.to_string()),
            SupervisorError::Refused(_) | SupervisorError::UnexpectedReply => Self::Internal(error.to_string()),
            SupervisorError::Io(error) => Self::Io(error),
        }
    }
}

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
    pub(crate) fn open(run_dir: &Path) -> Result<Self, SupervisorError> {
        Ok(Self { socket: crate::io::register_async_fd(connect(run_dir)?)? })
    }

    pub(crate) async fn send_request(
        &self,
        request: &SupervisorRequest,
        fds: &[BorrowedFd<'_>],
    ) -> Result<(), SupervisorError> {
        loop {
            let mut ready = self.socket.writable().await?;
            match ready.try_io(|socket| send(socket.as_fd(), request, fds)) {
                Ok(result) => return Ok(result?),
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

    /// Sends a request and waits for its reply.
    pub(crate) async fn ask(
        &self,
        request: &SupervisorRequest,
        fds: &[BorrowedFd<'_>],
    ) -> Result<SupervisorReply, SupervisorError> {
        self.send_request(request, fds).await?;
        match self.receive_reply().await?.map(|received| received.message) {
            Some(SupervisorReply::Refused { message }) => Err(SupervisorError::Refused(message)),
            Some(reply) => Ok(reply),
            None => Err(SupervisorError::Exited),
        }
    }

    /// Sends a request and waits for a plain reply.
    pub(crate) async fn round_trip(
        &self,
        request: &SupervisorRequest,
        fds: &[BorrowedFd<'_>],
    ) -> Result<(), SupervisorError> {
        match self.ask(request, fds).await? {
            SupervisorReply::Done => Ok(()),
            _ => Err(SupervisorError::UnexpectedReply),
        }
    }
}

/// Sends a single request to the supervisor of the container with that run directory.
pub(crate) async fn request_supervisor(
    run_dir: &Path,
    request: &SupervisorRequest,
    fds: &[BorrowedFd<'_>],
) -> Result<(), SupervisorError> {
    SupervisorChannel::open(run_dir)?.round_trip(request, fds).await
}
