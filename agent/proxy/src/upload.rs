//! The body of a request.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{Request, Version};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::Sleep;

use crate::{
    body::NextFrame,
    limits::{LINGER_TIME, STALL_TIMEOUT},
};

#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum UploadError {
    #[error("the request is too large")]
    TooLarge,
    #[error("the request is incomplete")]
    Incomplete,
}

/// Empty by default.
#[derive(Debug, Default)]
pub(crate) struct RequestBody(Option<Box<Upload>>);

/// A body from a client. One of known length fails if its client stalls; a stream may be silent.
#[derive(Debug)]
struct Upload {
    body: Incoming,
    is_http2: bool,
    allowed_bytes: u64,
    stalled: Option<Pin<Box<Sleep>>>,
    error: Arc<OnceLock<UploadError>>,
}

impl RequestBody {
    pub fn wrap(request: Request<Incoming>) -> Request<Self> {
        let is_http2 = request.version() == Version::HTTP_2;
        let upload = |body| Upload { body, is_http2, allowed_bytes: u64::MAX, stalled: None, error: Arc::default() };
        request.map(|body| Self((!body.is_end_stream()).then(|| Box::new(upload(body)))))
    }

    pub fn limit_to(&mut self, bytes: u64) -> Result<(), UploadError> {
        if self.size_hint().lower() > bytes {
            return Err(UploadError::TooLarge);
        }

        if let Some(upload) = &mut self.0 {
            upload.allowed_bytes = upload.allowed_bytes.min(bytes);
        }
        Ok(())
    }

    /// Returns where the body will note its failure, which hyper does not tell from the task's in HTTP/2.
    pub fn error_slot(&self) -> Option<Arc<OnceLock<UploadError>>> {
        self.0.as_ref().map(|upload| upload.error.clone())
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
        let Some(upload) = &mut self.0 else { return Poll::Ready(None) };
        upload.poll_frame(cx).map_err(|error| *upload.error.get_or_init(|| error))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|upload| upload.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |upload| upload.body.size_hint())
    }
}

impl Drop for RequestBody {
    /// In HTTP/1 it is the connection that lingers, as reading the body would ask for it with `100 Continue`.
    fn drop(&mut self) {
        if let Some(mut upload) = self.0.take_if(|upload| upload.is_http2 && !upload.body.is_end_stream()) {
            let discarding = async move { while let Some(Ok(_)) = upload.body.frame().await {} };
            tokio::spawn(tokio::time::timeout(LINGER_TIME, discarding));
        }
    }
}
