//! A client's connection, including support for the older form of an upgrade.
//!
//! Docker lets clients take over the connection of `attach` and of an exec's start in two ways: with an HTTP upgrade
//! (`101`), and, for older clients, without one. Those continue to send after the request, and treat everything after
//! the response's headers (`200`) as the stream. HTTP only knows the first form. So this module examines the headers of
//! the first request: if they ask for such a stream without an upgrade, it adds the headers for one, and replaces the
//! `101` in the response by the `200` that the client expects.

use std::{
    io,
    os::fd::AsFd,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use hoist_runtime::inherit::unread_by_peer;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, DuplexStream, ReadBuf},
    net::{TcpStream, UnixStream},
};

use super::handle::{AttachedSocket, ConnectionHandle};

/// The maximum size of a request's headers.
const MAX_REQUEST_HEAD_BYTES: usize = 64 << 10;
/// How many milliseconds a client has to read a response's headers before its stream begins.
const HEADER_READ_WAIT_MS: u32 = 50;
/// Distinguishes the headers that are added here from a client's own.
pub const LEGACY_HIJACK_HEADER: &str = "hoist-older-form";

/// The socket of a connection.
#[derive(Debug)]
pub enum ClientSocket {
    Unix(UnixStream),
    Tls(Box<tokio_rustls::server::TlsStream<TcpStream>>),
    /// A connection from another node of the cluster.
    Tunnel(DuplexStream),
}

impl AsyncRead for ClientSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Unix(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tunnel(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Unix(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Tunnel(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Unix(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tunnel(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Unix(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tunnel(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

/// A client's connection.
#[derive(Debug)]
pub struct ClientConnection {
    stream: ClientSocket,
    /// Bytes that were read but not returned yet.
    ahead: BytesMut,
    answer: ResponseRewrite,
    /// Lasts as long as the connection, also after an upgrade.
    attached: Option<Arc<AttachedSocket>>,
}

/// How to handle the response's headers.
#[derive(Debug)]
enum ResponseRewrite {
    /// The headers are sent unchanged.
    AsIs,
    /// The next bytes are headers, in which a `101` must be replaced by a `200`.
    Pending,
    /// `bytes` are being sent in place of `instead_of` bytes from the server.
    Writing { bytes: BytesMut, instead_of: usize },
}

impl ClientConnection {
    /// Reads the headers of the first request and prepares for it.
    ///
    /// # Errors
    /// Fails if the socket cannot be read.
    pub async fn open(mut stream: ClientSocket) -> io::Result<Self> {
        let mut ahead = BytesMut::with_capacity(4 << 10);
        let answer = loop {
            if stream.read_buf(&mut ahead).await? == 0 {
                break ResponseRewrite::AsIs;
            }
            if let Some(end) = head_end(&ahead) {
                if !wants_older_form(&ahead[..end]) {
                    break ResponseRewrite::AsIs;
                }
                let line = ahead.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
                let rest = ahead.split_off(line);
                ahead.extend_from_slice(
                    format!("Connection: Upgrade\r\nUpgrade: {LEGACY_HIJACK_HEADER}\r\n").as_bytes(),
                );
                ahead.unsplit(rest);
                break ResponseRewrite::Pending;
            }
            if ahead.len() > MAX_REQUEST_HEAD_BYTES {
                break ResponseRewrite::AsIs;
            }
        };
        Ok(Self { stream, ahead, answer, attached: None })
    }

    /// Lets a handle close this connection.
    pub fn attach(&mut self, handle: &ConnectionHandle) {
        self.attached = match &self.stream {
            ClientSocket::Unix(stream) => handle.attach(stream.as_fd()),
            ClientSocket::Tls(stream) => handle.attach(stream.get_ref().0.as_fd()),
            ClientSocket::Tunnel(_) => None,
        };
    }

    /// Waits briefly for the client to read what was written. Clients in some languages read the response's headers
    /// through a buffer, but the stream directly from the socket, and would lose data that arrives together with the
    /// headers.
    pub async fn wait_until_headers_read(&self) {
        // Over TCP, it is not known what the client has read.
        let ClientSocket::Unix(stream) = &self.stream else { return };
        for _ in 0..HEADER_READ_WAIT_MS {
            if !matches!(unread_by_peer(stream), Ok(1..)) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Returns the position after the headers and their empty line.
fn head_end(bytes: &[u8]) -> Option<usize> {
    bytes.windows(4).position(|window| window == b"\r\n\r\n").map(|at| at + 4)
}

/// Returns whether a request's headers ask for a stream without an upgrade.
fn wants_older_form(head: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(head) else { return false };
    let mut lines = text.split("\r\n");
    let mut words = lines.next().unwrap_or_default().split(' ');
    let (Some("POST"), Some(target)) = (words.next(), words.next()) else { return false };
    let path = target.split('?').next().unwrap_or_default();
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let parts = match parts.as_slice() {
        [version, rest @ ..] if version.starts_with('v') && version.contains('.') => rest,
        all => all,
    };
    let streams = matches!(parts, ["containers", _, "attach"] | ["exec", _, "start"]);
    streams && !lines.any(|line| line.get(..8).is_some_and(|name| name.eq_ignore_ascii_case("upgrade:")))
}

/// Returns the `200` that replaces a `101`, with the same content type.
fn as_older_form(head: &[u8]) -> Option<Vec<u8>> {
    let text = std::str::from_utf8(head).ok()?;
    text.starts_with("HTTP/1.1 101").then(|| {
        let kind = text
            .split("\r\n")
            .find(|line| line.get(..13).is_some_and(|name| name.eq_ignore_ascii_case("content-type:")))
            .unwrap_or("Content-Type: application/vnd.docker.raw-stream");
        format!("HTTP/1.1 200 OK\r\n{kind}\r\n\r\n").into_bytes()
    })
}

impl AsyncRead for ClientConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.ahead.has_remaining() {
            let length = self.ahead.len().min(buf.remaining());
            buf.put_slice(&self.ahead[..length]);
            self.ahead.advance(length);
            if self.ahead.is_empty() {
                self.ahead = BytesMut::new();
            }
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for ClientConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        loop {
            match &mut this.answer {
                ResponseRewrite::AsIs => return Pin::new(&mut this.stream).poll_write(cx, buf),
                ResponseRewrite::Pending => {
                    this.answer = match head_end(buf).and_then(|end| Some((end, as_older_form(&buf[..end])?))) {
                        Some((end, head)) => ResponseRewrite::Writing { bytes: head[..].into(), instead_of: end },
                        None => ResponseRewrite::AsIs,
                    };
                }
                ResponseRewrite::Writing { bytes, instead_of } => {
                    while bytes.has_remaining() {
                        let written = ready!(Pin::new(&mut this.stream).poll_write(cx, bytes))?;
                        bytes.advance(written);
                    }
                    let consumed = *instead_of;
                    this.answer = ResponseRewrite::AsIs;
                    return Poll::Ready(Ok(consumed));
                }
            }
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[test]
    fn only_stream_requests_without_upgrade_are_rewritten() {
        for (head, helped) in [
            ("POST /v1.41/containers/x/attach?stream=1 HTTP/1.1\r\nHost: x\r\n\r\n", true),
            ("POST /exec/x/start HTTP/1.1\r\n\r\n", true),
            ("POST /exec/x/start HTTP/1.1\r\nUPGRADE: tcp\r\n\r\n", false),
            ("GET /containers/x/attach HTTP/1.1\r\n\r\n", false),
            ("POST /containers/x/start HTTP/1.1\r\n\r\n", false),
        ] {
            assert_eq!(wants_older_form(head.as_bytes()), helped, "{head}");
        }
    }

    #[tokio::test]
    async fn legacy_hijack_gets_upgrade_headers_and_200_response() {
        let (mut client, server) = UnixStream::pair().unwrap();
        client.write_all(b"POST /exec/x/start HTTP/1.1\r\nHost: d\r\n\r\nstdin").await.unwrap();
        let mut connection = ClientConnection::open(ClientSocket::Unix(server)).await.unwrap();
        let mut got = vec![0; 500];
        let length = connection.read(&mut got).await.unwrap();
        let text = String::from_utf8_lossy(&got[..length]).into_owned();
        assert_eq!(
            text,
            "POST /exec/x/start HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: hoist-older-form\r\nHost: d\r\n\r\nstdin"
        );
        let answer = b"HTTP/1.1 101 Switching Protocols\r\ncontent-type: a/b\r\nupgrade: x\r\n\r\nout";
        connection.write_all(answer).await.unwrap();
        connection.write_all(b" and HTTP/1.1 101 more").await.unwrap();
        drop(connection);
        let mut text = String::new();
        client.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "HTTP/1.1 200 OK\r\ncontent-type: a/b\r\n\r\nout and HTTP/1.1 101 more");
    }
}
