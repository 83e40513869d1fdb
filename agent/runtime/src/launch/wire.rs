//! The messages between a launching process and the container's process that it has forked.
//!
//! The messages are sent over a pair of packet sockets. The child's end closes when the command is executed, so EOF
//! without a message means success.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, SocketFlags, SocketType,
};

use super::step::StepError;

/// A message from the container's process.
#[derive(Debug)]
pub(crate) enum ChildMessage {
    /// A step failed; the process has exited or is about to.
    Failed(StepError),
    /// The mounts are in place, so hooks in the runtime's namespace may run. Waits for an answer.
    HooksPlease,
    /// The master of the container's terminal.
    Terminal(OwnedFd),
    /// The notification descriptor of the system call filter. Waits for an answer.
    Seccomp(OwnedFd),
    /// The container's process, created by an intermediate process that has joined its user namespace.
    Process(OwnedFd),
    /// Everything is ready; the command is executed once the container is started.
    Created,
}

/// A message from the launching process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParentMessage {
    Continue,
}

/// One end of the connection.
#[derive(Debug)]
pub(crate) struct LaunchChannel(OwnedFd);

const MAX_MESSAGE_BYTES: usize = 4096;

/// The tag, body and descriptor of a message.
type LaunchPacket = (u8, Vec<u8>, Option<OwnedFd>);

impl LaunchChannel {
    /// Creates a connected pair.
    pub(crate) fn pair() -> io::Result<(Self, Self)> {
        let (one, other) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        Ok((Self(one), Self(other)))
    }

    /// Replaces the channel's socket with another one.
    pub(crate) fn replace(&mut self, with: OwnedFd) -> io::Result<()> {
        Ok(rustix::io::dup3(&with, &mut self.0, rustix::io::DupFlags::CLOEXEC)?)
    }

    fn send(&self, tag: u8, body: &[u8], fd: Option<BorrowedFd<'_>>) -> io::Result<()> {
        let message = [&[tag], body].concat();
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        let fds = [fd.unwrap_or(self.0.as_fd())];
        if fd.is_some() {
            control.push(SendAncillaryMessage::ScmRights(&fds));
        }
        rustix::net::sendmsg(&self.0, &[io::IoSlice::new(&message)], &mut control, SendFlags::NOSIGNAL)?;
        Ok(())
    }

    fn receive(&self) -> io::Result<Option<LaunchPacket>> {
        let mut bytes = vec![0; MAX_MESSAGE_BYTES];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let length = loop {
            let into = &mut [io::IoSliceMut::new(&mut bytes)];
            match rustix::net::recvmsg(&self.0, into, &mut control, RecvFlags::CMSG_CLOEXEC) {
                Ok(received) => break received.bytes,
                Err(rustix::io::Errno::INTR) => {}
                // The other end was closed with unread data, which is treated like EOF.
                Err(rustix::io::Errno::CONNRESET) => break 0,
                Err(error) => return Err(error.into()),
            }
        };
        let mut fd = None;
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(mut fds) = message {
                fd = fds.next();
            }
        }
        bytes.truncate(length);
        Ok((!bytes.is_empty()).then(|| (bytes.remove(0), bytes, fd)))
    }

    /// Sends a message from the child.
    pub(crate) fn send_to_parent(&self, message: &ChildMessage) -> io::Result<()> {
        match message {
            ChildMessage::Failed(error) => self.send(0, &error.encode(), None),
            ChildMessage::HooksPlease => self.send(1, &[], None),
            ChildMessage::Terminal(fd) => self.send(2, &[], Some(fd.as_fd())),
            ChildMessage::Seccomp(fd) => self.send(3, &[], Some(fd.as_fd())),
            ChildMessage::Created => self.send(4, &[], None),
            ChildMessage::Process(fd) => self.send(5, &[], Some(fd.as_fd())),
        }
    }

    /// Receives the next message from the child, or `None` if its end is closed.
    pub(crate) fn receive_from_child(&self) -> io::Result<Option<ChildMessage>> {
        let Some((tag, body, fd)) = self.receive()? else {
            return Ok(None);
        };
        let garbled = || io::Error::new(io::ErrorKind::InvalidData, "malformed message from the container's process");
        let message = match (tag, fd) {
            (0, _) => ChildMessage::Failed(StepError::decode(&body).ok_or_else(garbled)?),
            (1, _) => ChildMessage::HooksPlease,
            (2, Some(fd)) => ChildMessage::Terminal(fd),
            (3, Some(fd)) => ChildMessage::Seccomp(fd),
            (4, _) => ChildMessage::Created,
            (5, Some(fd)) => ChildMessage::Process(fd),
            _ => return Err(garbled()),
        };
        Ok(Some(message))
    }

    /// Sends the parent's answer to the child.
    pub(crate) fn reply_to_child(&self, _: ParentMessage) -> io::Result<()> {
        self.send(100, &[], None)
    }

    /// Waits in the child for the parent's answer. Fails if the parent has exited.
    pub(crate) fn wait(&self) -> io::Result<()> {
        match self.receive()? {
            Some((100, ..)) => Ok(()),
            _ => Err(io::Error::from_raw_os_error(libc::EPIPE)),
        }
    }
}

impl From<OwnedFd> for LaunchChannel {
    fn from(fd: OwnedFd) -> Self {
        Self(fd)
    }
}

impl AsFd for LaunchChannel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
