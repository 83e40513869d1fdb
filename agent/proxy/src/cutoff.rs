//! Ends the streams of a task that has to stop before its successor starts, once requests wait for that one.

use std::{pin::Pin, time::Duration};

use http::{Response, StatusCode, header};
use tokio_util::sync::CancellationToken;

/// For WebSockets and event streams, which rarely end by themselves, and whose clients reconnect.
const ENDLESS_STREAM_GRACE: Duration = Duration::from_secs(1);
/// For other responses of unknown length. It leaves the successor half of a route's default `wait`.
const RESPONSE_GRACE: Duration = Duration::from_secs(15);

/// Completes when a stream has to end.
pub(crate) type StreamCutoff = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

pub(crate) fn of_response<B>(response: &Response<B>, in_the_way: &CancellationToken) -> StreamCutoff {
    let kind = response.headers().get(header::CONTENT_TYPE);
    let is_endless = response.status() == StatusCode::SWITCHING_PROTOCOLS
        || kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"));

    let in_the_way = in_the_way.clone();
    Box::pin(async move {
        in_the_way.cancelled().await;
        tokio::time::sleep(if is_endless { ENDLESS_STREAM_GRACE } else { RESPONSE_GRACE }).await;
    })
}
