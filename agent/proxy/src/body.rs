//! The body of a response, which is passed on frame by frame and with its trailers.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tower::BoxError;

use crate::cutoff::StreamCutoff;

pub(crate) type NextFrame<E> = Poll<Option<Result<Frame<Bytes>, E>>>;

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
