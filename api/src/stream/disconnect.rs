//! Detects clients that disconnect while there is nothing to send.
//!
//! A client that follows a quiet log may receive nothing for hours, so its disconnection would only be noticed at the
//! next line. For a local socket, the kernel reports when both directions are closed: then nobody reads the response
//! any more, and its source is dropped. Over TCP, a client that has disconnected looks the same as one that has only
//! finished its request.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use futures_util::StreamExt;
use rustix::event::{PollFd, PollFlags, poll};
use tokio::{io::Interest, net::UnixStream};

use super::connection::ClientSocket;

/// The client is checked after the response has been silent for this time.
const DISCONNECT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The client's end of a local connection.
#[derive(Debug, Clone)]
pub struct DisconnectWatcher {
    fd: Arc<OwnedFd>,
}

impl DisconnectWatcher {
    /// Returns `None` if the kernel cannot report a disconnection.
    pub fn of(socket: &ClientSocket) -> Option<Self> {
        let ClientSocket::Unix(stream) = socket else { return None };
        let fd = rustix::io::fcntl_dupfd_cloexec(stream.as_fd(), 0).ok()?;
        Some(Self { fd: Arc::new(fd) })
    }

    fn is_gone(&self) -> bool {
        let mut fds = [PollFd::new(&*self.fd, PollFlags::empty())];
        poll(&mut fds, Some(&rustix::event::Timespec { tv_sec: 0, tv_nsec: 0 })).is_ok()
            && fds[0].revents().contains(PollFlags::HUP)
    }

    /// Waits until the client has stopped reading; never returns if that cannot be detected.
    async fn wait_for_disconnect(&self) {
        if self.watch().await.is_err() {
            std::future::pending().await
        }
    }

    async fn watch(&self) -> io::Result<()> {
        let watched = UnixStream::from_std(std::os::unix::net::UnixStream::from(self.fd.try_clone()?))?;
        while !self.is_gone() {
            if watched.ready(Interest::READABLE).await?.is_read_closed() {
                // The client has finished its request. This state persists, so a later disconnection would not cause a
                // new event.
                tokio::time::sleep(DISCONNECT_CHECK_INTERVAL).await;
                continue;
            }
            // Do not read anything, but wait for the next event.
            let _ = watched.try_io(Interest::READABLE, || io::Result::<()>::Err(io::ErrorKind::WouldBlock.into()));
        }
        Ok(())
    }

    /// Wraps a body so that it ends as soon as the client stops reading.
    pub fn until_disconnect(self, body: Body) -> Body {
        if body.size_hint().exact().is_some() {
            return body;
        }
        let mut pieces = body.into_data_stream();
        Body::from_stream(async_stream::stream! {
            loop {
                let piece = match tokio::time::timeout(DISCONNECT_CHECK_INTERVAL, pieces.next()).await {
                    Ok(piece) => piece,
                    Err(_) => tokio::select! {
                        piece = pieces.next() => piece,
                        () = self.wait_for_disconnect() => {
                            yield Err(axum::Error::new(io::Error::from(io::ErrorKind::BrokenPipe)));
                            break;
                        }
                    },
                };
                match piece {
                    Some(piece) => yield piece as Result<Bytes, axum::Error>,
                    None => break,
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn disconnect_is_detected_but_half_close_is_not() {
        let (mut client, server) = UnixStream::pair().expect("a pair");
        let server = ClientSocket::Unix(server);
        let watched = DisconnectWatcher::of(&server).expect("a local socket");
        // Unread data and no further requests: the client still wants the response.
        client.write_all(b"more").await.expect("it is written");
        client.shutdown().await.expect("one direction is closed");
        assert!(!watched.is_gone());
        let (kept, dropped) = tokio::sync::oneshot::channel::<()>();
        let silent = Body::from_stream(async_stream::stream! {
            let _kept = kept;
            yield Ok::<_, io::Error>(Bytes::from_static(b"one"));
            tokio::time::sleep(DISCONNECT_CHECK_INTERVAL * 3 / 2).await;
            yield Ok(Bytes::from_static(b"two"));
            std::future::pending::<()>().await;
        });
        let mut body = watched.until_disconnect(silent).into_data_stream();
        assert_eq!(body.next().await.expect("a piece").expect("no error"), "one");
        // The response continues as long as the client listens.
        assert_eq!(body.next().await.expect("a piece").expect("no error"), "two");
        drop(client);
        assert!(body.next().await.expect("an end").is_err());
        assert!(body.next().await.is_none());
        drop(body);
        assert!(dropped.await.is_err());
    }
}
