//! Drains the part of a request body that its handler did not read.
//!
//! The response may be sent before the body has arrived, because an archive ends before its padding, or because the
//! first bytes are enough to refuse it. If the connection were then closed, a client that is still writing would get a
//! broken pipe and never see the response. So the rest is read, within limits, and discarded.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::{Body, HttpBody},
    http::{Request, header},
};
use bytes::Bytes;
use hyper::body::{Frame, Incoming, SizeHint};

/// How long a client may continue to write after its response.
const BODY_DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of bytes that a client may write after its response.
const MAX_DRAINED_BYTES: usize = 256 << 20;

/// A request body whose remaining data is drained when it is dropped.
struct DrainOnDropBody {
    /// The body; `None` once it has been read to the end.
    body: Option<Incoming>,
    /// Whether the client is still waiting for `100 Continue` before it sends the body.
    held_back: bool,
}

/// Makes sure that a request's body is read to its end, whatever the handler does.
pub fn read_to_end(request: Request<Incoming>) -> Request<Body> {
    let held_back = request.headers().contains_key(header::EXPECT);
    request.map(|body| Body::new(DrainOnDropBody { body: Some(body), held_back }))
}

impl HttpBody for DrainOnDropBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.held_back = false;
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), HttpBody::size_hint)
    }
}

impl Drop for DrainOnDropBody {
    fn drop(&mut self) {
        let Some(mut body) = self.body.take().filter(|body| !self.held_back && !body.is_end_stream()) else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(tokio::time::timeout(BODY_DRAIN_TIMEOUT, async move {
            let mut read = 0;
            while let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await
                && read < MAX_DRAINED_BYTES
            {
                read += frame.data_ref().map_or(0, Bytes::len);
            }
        }));
    }
}
