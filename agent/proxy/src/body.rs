//! The bodies that the proxy passes on, frame by frame and with their trailers.

use std::{
    io,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::Sleep;
use tower::BoxError;

use crate::{cutoff::StreamCutoff, limits::STALL_TIMEOUT};

pub(crate) type NextFrame<E> = Poll<Option<Result<Frame<Bytes>, E>>>;

#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum UploadError {
    #[error("the request is too large")]
    TooLarge,
    #[error("the request is incomplete")]
    Incomplete,
}

#[derive(Debug)]
pub(crate) enum RequestBody {
    Empty,
    Upload(Box<Upload>),
}

/// A body from a client. One of known length fails if its client stalls; a stream may be silent.
#[derive(Debug)]
pub(crate) struct Upload {
    body: Incoming,
    allowed_bytes: u64,
    stalled: Option<Pin<Box<Sleep>>>,
    error: Arc<OnceLock<UploadError>>,
}

impl RequestBody {
    pub fn new(body: Incoming, limit: Option<u64>) -> Result<Self, UploadError> {
        let allowed_bytes = limit.unwrap_or(u64::MAX);
        if body.size_hint().lower() > allowed_bytes {
            return Err(UploadError::TooLarge);
        }

        if body.is_end_stream() {
            return Ok(Self::Empty);
        }
        Ok(Self::Upload(Box::new(Upload { body, allowed_bytes, stalled: None, error: Arc::default() })))
    }

    /// Returns where the body will note its failure, which hyper does not tell from the task's in HTTP/2.
    pub fn error_slot(&self) -> Option<Arc<OnceLock<UploadError>>> {
        match self {
            Self::Empty => None,
            Self::Upload(upload) => Some(upload.error.clone()),
        }
    }
}

impl Upload {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> NextFrame<UploadError> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.stalled = None;
            return Poll::Ready(frame.map(|frame| self.count(frame)));
        }
        if self.body.size_hint().exact().is_none() {
            return Poll::Pending;
        }

        ready!(self.stalled.get_or_insert_with(|| Box::pin(tokio::time::sleep(STALL_TIMEOUT))).as_mut().poll(cx));
        Poll::Ready(Some(Err(UploadError::Incomplete)))
    }

    fn count(&mut self, frame: hyper::Result<Frame<Bytes>>) -> Result<Frame<Bytes>, UploadError> {
        let frame = frame.map_err(|_| UploadError::Incomplete)?;
        let length = frame.data_ref().map_or(0, Bytes::len) as u64;
        self.allowed_bytes = self.allowed_bytes.checked_sub(length).ok_or(UploadError::TooLarge)?;
        Ok(frame)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = UploadError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame<UploadError> {
        match &mut *self {
            Self::Empty => Poll::Ready(None),
            Self::Upload(upload) => upload.poll_frame(cx).map_err(|error| *upload.error.get_or_init(|| error)),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Upload(upload) => upload.body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Upload(upload) => upload.body.size_hint(),
        }
    }
}

pub(crate) enum ResponseBody {
    /// An answer of the proxy itself.
    Own(Option<Bytes>),
    OfTask {
        body: Incoming,
        /// Only set for a body of unknown length.
        cutoff: Option<StreamCutoff>,
    },
    /// It ends with an error, so that the client does not take what it has received for the whole body.
    Broken,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame<BoxError> {
        let (body, cutoff) = match &mut *self {
            Self::Own(text) => return Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Self::Broken => return Poll::Ready(Some(Err(io::Error::from(io::ErrorKind::ConnectionAborted).into()))),
            Self::OfTask { body, cutoff } => (body, cutoff),
        };

        let is_cut_off = cutoff.as_mut().is_some_and(|cutoff| cutoff.as_mut().poll(cx).is_ready());
        if !is_cut_off && let Ok(frame) = ready!(Pin::new(body).poll_frame(cx)).transpose() {
            return Poll::Ready(frame.map(Ok));
        }

        // The pause lets hyper send what it has buffered, which the error would discard.
        *self = Self::Broken;
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Own(text) => text.is_none(),
            Self::OfTask { body, .. } => body.is_end_stream(),
            Self::Broken => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Own(text) => SizeHint::with_exact(text.as_ref().map_or(0, Bytes::len) as u64),
            Self::OfTask { body, .. } => body.size_hint(),
            Self::Broken => SizeHint::default(),
        }
    }
}
