//! Responses that may not send a line for a long time; detects clients that disconnect in the meantime.
//!
//! Until something is written, a connection whose client has disconnected looks the same as one whose client has only
//! finished its request.

use std::{io, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};

/// An empty line is sent after this much time without output.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the same lines, with empty ones in between when there is nothing else to send. They have no meaning in JSON.
/// If one cannot be sent, the remaining lines are dropped.
pub fn with_keepalive(
    lines: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> impl Stream<Item = io::Result<Bytes>> + Send {
    with_keepalive_every(KEEPALIVE_INTERVAL, lines)
}

/// Like [`with_keepalive`], for a response whose client must be missed sooner.
pub fn with_keepalive_every(
    silence: Duration,
    lines: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> impl Stream<Item = io::Result<Bytes>> + Send {
    async_stream::stream! {
        let mut lines = std::pin::pin!(lines);
        loop {
            match tokio::time::timeout(silence, lines.next()).await {
                Ok(Some(line)) => yield line,
                Ok(None) => break,
                Err(_) => yield Ok(Bytes::from_static(b"\n")),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn idle_stream_sends_keepalive_lines() {
        let (heard, hears) = tokio::sync::oneshot::channel();
        let slow = async_stream::stream! {
            yield Ok::<_, io::Error>(Bytes::from_static(b"1"));
            let _ = hears.await;
            yield Ok(Bytes::from_static(b"2"));
        };
        let mut lines = std::pin::pin!(with_keepalive_every(Duration::from_millis(1), slow));
        let mut next = async || lines.next().await.map(|line| line.expect("a line"));
        assert_eq!(next().await.as_deref(), Some(b"1".as_slice()));
        assert_eq!(next().await.as_deref(), Some(b"\n".as_slice()));
        heard.send(()).expect("it listens");
        let rest = loop {
            match next().await {
                Some(line) if line == "\n" => {}
                line => break line,
            }
        };
        assert_eq!(rest.as_deref(), Some(b"2".as_slice()));
        assert_eq!(next().await, None);
    }
}
