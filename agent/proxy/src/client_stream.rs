//! A client's connection as hyper sees it.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{Request, Version, header};
use hyper::body::{Body, Incoming};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Sleep,
};

use crate::{limits::LINGER_TIME, lock::lock, request_line::StreamPosition};

pub(crate) trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// Tells a [`ClientStream`] what hyper has found in it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Framing(Arc<Mutex<StreamPosition>>);

impl Framing {
    pub fn note(&self, request: &Request<Incoming>) {
        let mut position = lock(&self.0);
        if request.version() == Version::HTTP_2 || request.headers().contains_key(header::UPGRADE) {
            *position = StreamPosition::OtherProtocol;
        } else {
            position.expect_body(request.body().size_hint().exact());
        }
    }
}

pub(crate) struct ClientStream {
    stream: Box<dyn ByteStream>,
    framing: Framing,
    /// What has grown by encoding, and has not been read yet.
    encoded: Bytes,
    lingering: Option<Pin<Box<Sleep>>>,
}

impl ClientStream {
    pub fn new(stream: Box<dyn ByteStream>, framing: Framing) -> Self {
        Self { stream, framing, encoded: Bytes::new(), lingering: None }
    }

    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let deadline = self.lingering.get_or_insert_with(|| Box::pin(tokio::time::sleep(LINGER_TIME)));
        let mut space = [0; 16 << 10];
        while deadline.as_mut().poll(cx).is_pending() {
            let mut dropped = ReadBuf::new(&mut space);
            let read = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut dropped));
            if read.is_err() || dropped.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(())
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.encoded.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;

            let Some(encoded) = lock(&self.framing.0).advance(&buffer.filled()[start..]) else {
                return Poll::Ready(Ok(()));
            };
            self.encoded = encoded.into();
            buffer.set_filled(start);
        }

        let count = self.encoded.len().min(buffer.remaining());
        buffer.put_slice(&self.encoded.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.lingering.is_none() {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
        }

        if lock(&self.framing.0).may_be_in_request() {
            ready!(self.poll_linger(cx));
        }
        Poll::Ready(Ok(()))
    }
}
