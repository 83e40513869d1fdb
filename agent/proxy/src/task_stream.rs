//! A connection to a task, which notices the loss of its machine and keeps an early answer.

use std::{
    io::{self, ErrorKind, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use rustix::net::sockopt;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

const PROBE_INTERVAL: Duration = Duration::from_secs(15);
const UNANSWERED_PROBES: u32 = 3;
/// For a node that the managers take to be down. It may only have lost them, so its kernel is asked before giving up.
const SUSPECT_PROBE_INTERVAL: Duration = Duration::from_secs(1);
const SUSPECT_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TaskSide {
    Open,
    /// The task takes no more, but its answer may still be unread, as with 413. Writes are dropped meanwhile.
    Refusing(ErrorKind),
    Ended,
}

pub(crate) struct TaskStream {
    stream: TcpStream,
    side: TaskSide,
    /// A task of its own waits for the token, as polling that takes locks which all workers share.
    node_is_down: Option<AbortOnDropHandle<()>>,
}

impl TaskStream {
    pub fn new(stream: TcpStream, node_is_down: CancellationToken) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        sockopt::set_socket_keepalive(&stream, true)?;
        sockopt::set_tcp_keepcnt(&stream, UNANSWERED_PROBES)?;
        probe_every(&stream, PROBE_INTERVAL)?;

        let node_is_down = AbortOnDropHandle::new(tokio::spawn(node_is_down.cancelled_owned()));
        Ok(Self { stream, side: TaskSide::Open, node_is_down: Some(node_is_down) })
    }

    /// The short timeout cannot be the rule, as it also ends an upload that a healthy task pauses.
    fn watch_node(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.node_is_down.take_if(|down| Pin::new(down).poll(cx).is_ready()).is_some() {
            sockopt::set_tcp_user_timeout(&self.stream, SUSPECT_TIMEOUT.as_millis() as u32)?;
            probe_every(&self.stream, SUSPECT_PROBE_INTERVAL)?;
        }
        Ok(())
    }
}

fn probe_every(stream: &TcpStream, interval: Duration) -> io::Result<()> {
    sockopt::set_tcp_keepintvl(stream, interval)?;
    Ok(sockopt::set_tcp_keepidle(stream, interval)?)
}

impl AsyncRead for TaskStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let space = buffer.remaining();
        if Pin::new(&mut self.stream).poll_read(cx, buffer)?.is_pending() {
            self.watch_node(cx)?;
            return Poll::Pending;
        }
        if space == 0 || buffer.remaining() < space {
            return Poll::Ready(Ok(()));
        }

        // The kernel reports a reset only once, and it must not pass for the end of a body.
        match std::mem::replace(&mut self.side, TaskSide::Ended) {
            TaskSide::Refusing(reset @ ErrorKind::ConnectionReset) => Poll::Ready(Err(reset.into())),
            _ => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for TaskStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if !matches!(self.side, TaskSide::Refusing(_)) {
            let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, slices));
            match (self.side, written.as_ref().map_err(io::Error::kind)) {
                (TaskSide::Open, Err(kind @ (ErrorKind::BrokenPipe | ErrorKind::ConnectionReset))) => {
                    self.side = TaskSide::Refusing(kind);
                }
                _ => return Poll::Ready(written),
            }
        }
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
