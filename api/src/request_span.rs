//! Ties each line of the daemon's log to the request that has caused it.

use std::sync::atomic::{AtomicU64, Ordering};

use axum::{extract::Request, middleware::Next, response::Response};
use tracing::Instrument;

/// Tells requests for the same path apart.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);

/// Answers a request in a span of its own. The query is left out, as it can hold build arguments and tokens.
pub async fn in_request_span(request: Request, next: Next) -> Response {
    let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
    let path = hoist_link::access::without_token(request.uri().path());
    let span = tracing::info_span!("request", number, method = %request.method(), path);
    next.run(request).instrument(span).await
}
