//! The log of a container on another node.

use std::io;

use axum::{
    body::Body,
    extract::Request,
    http::{StatusCode, Uri, header},
};
use bytes::{Buf, Bytes, BytesMut};
use futures_util::{StreamExt, stream::BoxStream};
use hoist_engine::{LogEntry, LogOptions, StreamKind};
use hoist_proto::{clock::Timestamp, id::NodeId};

use crate::{ApiState, error::ApiError, proxy::ask_node, stream::frames};

/// Returns a container's log lines from its own node, oldest first.
///
/// # Errors
/// Fails if the node cannot be reached, or does not know the container.
pub async fn lines(
    state: &ApiState,
    node: &NodeId,
    container: &str,
    options: &LogOptions,
) -> Result<BoxStream<'static, io::Result<LogEntry>>, ApiError> {
    let uri = path(container, options).parse::<Uri>().map_err(|error| ApiError::bad_request(error.to_string()))?;
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = uri;
    let response = ask_node(state, node, request).await?;
    match response.status() {
        StatusCode::OK => {}
        StatusCode::NOT_FOUND => return Err(ApiError::not_found(format!("container {container} no longer exists"))),
        // Nodes before 0.17 respond with 400.
        StatusCode::NOT_IMPLEMENTED | StatusCode::BAD_REQUEST => return Err(keeps_no_logs()),
        other => return Err(ApiError::unavailable(format!("node {node} responded with status {other}"))),
    }

    // Older nodes send a terminal's output without frames.
    let tty =
        response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/vnd.docker.raw-stream");
    let mut body = response.into_body().into_data_stream();
    Ok(async_stream::try_stream! {
        let mut buffer = BytesMut::new();
        while let Some(chunk) = body.next().await {
            buffer.extend_from_slice(&chunk.map_err(io::Error::other)?);
            while let Some((stream, line)) = take(&mut buffer, tty)? {
                yield entry(stream, line);
            }
        }
        // A terminal's output may end without a line end.
        if tty && !buffer.is_empty() {
            yield entry(StreamKind::Stdout, buffer.freeze());
        }
    }
    .boxed())
}

pub fn keeps_no_logs() -> ApiError {
    ApiError::new(StatusCode::NOT_IMPLEMENTED, "its logging driver keeps no logs")
}

fn path(container: &str, options: &LogOptions) -> String {
    let flag = |set: bool| u8::from(set);
    let (out, err, follow) = (flag(options.stdout), flag(options.stderr), flag(options.follow));
    let since = options.since.map(|at| format!("&since={}.{:09}", at.as_second(), at.subsec_nanosecond()));
    let tail = options.tail.map(|lines| format!("&tail={lines}"));
    format!(
        "/containers/{container}/logs?framed=1&timestamps=1&stdout={out}&stderr={err}&follow={follow}{}{}",
        since.unwrap_or_default(),
        tail.unwrap_or_default()
    )
}

/// Takes the next complete line, if there is one.
fn take(buffer: &mut BytesMut, tty: bool) -> io::Result<Option<(StreamKind, Bytes)>> {
    if tty {
        let Some(end) = buffer.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
        return Ok(Some((StreamKind::Stdout, buffer.split_to(end + 1).freeze())));
    }
    let frame = frames::take(buffer).map_err(io::Error::other)?;
    Ok(frame.map(|(kind, line)| (if kind == frames::STDERR { StreamKind::Stderr } else { StreamKind::Stdout }, line)))
}

/// Parses a line that begins with its time.
fn entry(stream: StreamKind, mut line: Bytes) -> LogEntry {
    let space = line.iter().position(|byte| *byte == b' ');
    let time = space.and_then(|end| std::str::from_utf8(&line[..end]).ok()?.parse::<Timestamp>().ok());
    match (time, space) {
        (Some(time), Some(end)) => {
            line.advance(end + 1);
            LogEntry { time, stream, line }
        }
        // The rest of a line that was too long for one frame has no time.
        _ => LogEntry { time: Timestamp::UNIX_EPOCH, stream, line },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_and_lines_are_parsed_incrementally() {
        let text = b"2026-11-28T10:00:00.000000001Z hello world\n";
        let mut buffer = BytesMut::new();
        frames::put(&mut buffer, frames::STDERR, text);
        let rest = buffer.split_off(20);
        assert!(take(&mut buffer, false).unwrap().is_none(), "half a frame");
        buffer.unsplit(rest);
        let (stream, line) = take(&mut buffer, false).unwrap().unwrap();
        let read = entry(stream, line);
        assert_eq!(
            (read.stream, &read.line[..], read.time.subsec_nanosecond()),
            (StreamKind::Stderr, &b"hello world\n"[..], 1)
        );
        let mut buffer = BytesMut::from(&text[..]);
        buffer.extend_from_slice(b"2026");
        assert_eq!(take(&mut buffer, true).unwrap().unwrap().1.len(), text.len());
        assert!(take(&mut buffer, true).unwrap().is_none(), "half a line");
    }

    #[test]
    fn log_options_are_forwarded_to_remote_node() {
        let options = LogOptions {
            stderr: true,
            tail: Some(5),
            since: Some(Timestamp::from_second(7).unwrap()),
            ..LogOptions::default()
        };
        assert_eq!(
            path("c0ffee", &options),
            "/containers/c0ffee/logs?framed=1&timestamps=1&stdout=0&stderr=1&follow=0&since=7.000000000&tail=5"
        );
    }
}
