//! The bodies that the proxy passes on, frame by frame and with their trailers.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::Sleep;

use crate::{cutoff::StreamCutoff, limits::STALL_TIMEOUT};

type NextFrame<E> = Poll<Option<Result<Frame<Bytes>, E>>>;

/// The body of a request. One of known length fails if its client stalls; a stream may be silent.
#[derive(Debug)]
pub(crate) struct RequestBody {
    body: Incoming,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl From<Incoming> for RequestBody {
    fn from(body: Incoming) -> Self {
        Self { body, stalled: None }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame<io::Error> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.stalled = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(io::Error::other)));
        }
        if self.body.size_hint().exact().is_none() {
            return Poll::Pending;
        }
        ready!(self.stalled.get_or_insert_with(|| Box::pin(tokio::time::sleep(STALL_TIMEOUT))).as_mut().poll(cx));
        Poll::Ready(Some(Err(io::ErrorKind::TimedOut.into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of a response. `G` is kept until it has ended.
pub(crate) enum ResponseBody<G> {
    /// An answer of the proxy itself.
    Text(Option<Bytes>),
    OfTask {
        body: Incoming,
        /// Only set for a body of unknown length.
        cutoff: Option<StreamCutoff>,
        _guards: G,
    },
}

impl<G: Unpin> Body for ResponseBody<G> {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame<Self::Error> {
        match &mut *self {
            Self::Text(text) => Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Self::OfTask { body, cutoff, .. } => {
                // An error, so that the client does not take what it has received for the whole body.
                if cutoff.take_if(|cutoff| cutoff.as_mut().poll(cx).is_ready()).is_some() {
                    return Poll::Ready(Some(Err(io::Error::from(io::ErrorKind::ConnectionAborted).into())));
                }
                Pin::new(body).poll_frame(cx).map_err(Into::into)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Text(text) => text.is_none(),
            Self::OfTask { body, .. } => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Text(text) => SizeHint::with_exact(text.as_ref().map_or(0, Bytes::len) as u64),
            Self::OfTask { body, .. } => body.size_hint(),
        }
    }
}
