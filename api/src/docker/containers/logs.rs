//! `GET /containers/{id}/logs`.

use axum::{
    body::Body,
    extract::{Path, State},
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use bytes::{BufMut, BytesMut};
use futures_util::{FutureExt, StreamExt};
use hoist_engine::{LogEntry, LogOptions, StreamKind};

use crate::{
    ApiState,
    error::ApiError,
    params::QueryParams,
    stream::{self, frames},
    translate::time,
    version::ApiVersion,
};

/// Lines that are already available are batched up to this size.
const LOG_BATCH_BYTES: usize = 32 << 10;

pub async fn logs(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    params: QueryParams,
) -> Result<Response, ApiError> {
    let now = state.now();
    let options = LogOptions {
        stdout: params.flag("stdout"),
        stderr: params.flag("stderr"),
        follow: params.flag("follow"),
        since: params.timestamp("since", now)?,
        until: params.timestamp("until", now)?,
        tail: tail(&params)?,
    };
    if !options.stdout && !options.stderr {
        return Err(ApiError::bad_request("Bad parameters: you must choose at least one stream"));
    }
    let (tty, attributes) = match state.engine.inspect(&id).await {
        Ok(container) if params.flag("details") => (container.spec.tty, state.engine.log_details(&id)?),
        Ok(container) => (container.spec.tty, Vec::new()),
        // The log of a service outlives its container.
        Err(error) => (state.engine.kept_log_has_tty(&id).ok_or(error)?, Vec::new()),
    };
    // In a terminal's plain output, a client cannot tell times from text, and so could not resume.
    let tty = tty && !params.flag("framed");
    let details = params.flag("details").then(|| details(&attributes));
    let form = LogLineFormat { timestamps: params.flag("timestamps"), details };
    // Long lines are stored in pieces. Programs that parse frames expect a time in each; users expect one in each line.
    let whole_lines = params.flag("wholelines");
    let mut lines = state.engine.logs(&id, options).await?;
    let is_cut = lines.is_cut;
    let body = async_stream::stream! {
        let mut failed = None;
        let mut is_line_open = [false; 2];
        while let Some(entry) = StreamExt::next(&mut lines).await {
            let mut batch = BytesMut::new();
            let mut next = Some(entry);
            while let Some(entry) = next.take() {
                match entry {
                    Ok(entry) => {
                        let is_open = &mut is_line_open[usize::from(matches!(entry.stream, StreamKind::Stderr))];
                        if std::mem::replace(is_open, !entry.line.ends_with(b"\n")) && whole_lines {
                            LogLineFormat::default().put(&mut batch, &entry, tty);
                        } else {
                            form.put(&mut batch, &entry, tty);
                        }
                    }
                    Err(err) => failed = Some(err),
                }
                if batch.len() < LOG_BATCH_BYTES && failed.is_none() {
                    // Add lines that are already available to the same chunk.
                    next = StreamExt::next(&mut lines).now_or_never().flatten();
                }
            }
            if !batch.is_empty() {
                yield Ok(batch.freeze());
            }
            if let Some(err) = failed.take() {
                yield Err(std::io::Error::other(err));
                return;
            }
        }

        // A stopping engine ends its logs as if their containers had exited.
        if state.stop.is_cancelled() {
            yield Err(std::io::Error::other("the daemon is stopping"));
        }
    };
    let mut response =
        ([(header::CONTENT_TYPE, stream::content_type(tty, version))], Body::from_stream(body)).into_response();
    if is_cut {
        response.headers_mut().insert(hoist_docker::LOG_TRUNCATED_HEADER, HeaderValue::from_static("true"));
    }
    Ok(response)
}

/// Parses `all` or a number; anything else means all, as in Docker.
pub fn tail(params: &QueryParams) -> Result<Option<usize>, ApiError> {
    match params.text("tail") {
        None | Some("all") => Ok(None),
        Some(text) => Ok(text.parse::<i64>().ok().and_then(|lines| usize::try_from(lines).ok())),
    }
}

/// Formats the values that the log options add to each line, for `logs --details`.
fn details(pairs: &[(String, String)]) -> String {
    let pairs: Vec<String> =
        pairs.iter().map(|(name, value)| format!("{}={}", escaped(name), escaped(value))).collect();
    pairs.join(",")
}

/// Escapes a value, so that it cannot contain the separators.
fn escaped(text: &str) -> String {
    hoist_toolbox::percent_encode(text, hoist_toolbox::URL_UNRESERVED)
}

/// The format of a line.
#[derive(Debug, Clone, Default)]
pub struct LogLineFormat {
    pub timestamps: bool,
    /// The text before each line.
    pub details: Option<String>,
}

impl LogLineFormat {
    /// Appends a line: unchanged for a terminal, otherwise in a frame.
    pub fn put(&self, out: &mut BytesMut, entry: &LogEntry, tty: bool) {
        let mut head = String::new();
        if self.timestamps {
            head.push_str(&time::nanoseconds(entry.time));
            head.push(' ');
        }
        if let Some(details) = &self.details {
            head.push_str(details);
            head.push(' ');
        }
        if tty {
            out.put_slice(head.as_bytes());
            out.put_slice(&entry.line);
            return;
        }
        let kind = match entry.stream {
            StreamKind::Stdout => frames::STDOUT,
            StreamKind::Stderr => frames::STDERR,
        };
        out.put_slice(&frames::header(kind, head.len() + entry.line.len()));
        out.put_slice(head.as_bytes());
        out.put_slice(&entry.line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_line_is_prefixed_with_timestamp() {
        let entry =
            LogEntry { time: "2024-01-02T03:04:05Z".parse().unwrap(), stream: StreamKind::Stderr, line: "x\n".into() };
        let form = LogLineFormat { timestamps: true, details: None };
        let mut out = BytesMut::new();
        form.put(&mut out, &entry, true);
        assert_eq!(out, "2024-01-02T03:04:05.000000000Z x\n");
        let mut out = BytesMut::new();
        form.put(&mut out, &entry, false);
        assert_eq!(out[..8], [2, 0, 0, 0, 0, 0, 0, 33]);
    }
}
