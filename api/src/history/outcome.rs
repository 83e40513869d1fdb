//! Records a request once its result is known. A stream begins with the status 200, and may still end with an error.

use axum::{
    body::{Body, HttpBody},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use futures_util::StreamExt;
use hoist_manager::chronicle::without_output;
use hoist_proto::spec::NotAllowed;
use hoist_timeline::{Entry, EntryKind, Severity};
use hoist_toolbox::json;
use serde_json::Value;

use super::{actions::Object, subject::RequestedChange};
use crate::{ApiState, error::ApiError};

/// A longer line of a response is not read.
const MAX_LINE_BYTES: usize = 256 << 10;

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    /// With the answer, if that is one value.
    Done(Value),
    Failed(String),
    /// The work has begun, and the client has left it to the daemon.
    Detached,
    Unknown,
}

/// A change that has not been recorded yet. Dropping it records that its result is not known.
pub(super) struct PendingChange {
    state: ApiState,
    change: Option<RequestedChange>,
    has_sent_progress: bool,
}

impl PendingChange {
    pub(super) fn new(state: ApiState, change: RequestedChange) -> Self {
        Self { state, change: Some(change), has_sent_progress: false }
    }

    /// Passes a response on. The change is recorded before the client learns its result.
    pub(super) async fn follow(mut self, response: Response) -> Response {
        let status = response.status();
        if status.is_client_error() || status == StatusCode::NOT_MODIFIED {
            // Nothing has changed.
            self.change = None;
            return response;
        }

        let object = self.change.as_ref().map(|change| change.action.object);
        let length = response.body().size_hint().exact();
        // A workflow that has failed has its own entry, unless there was no leader to begin it.
        let is_accepted = status != StatusCode::SERVICE_UNAVAILABLE && matches!(object, Some(Object::Workflow(_)));
        if status.is_informational() || is_accepted || length.is_some_and(|length| length > MAX_LINE_BYTES as u64) {
            self.record(Outcome::Done(Value::Null));
            return response;
        }

        if length.is_some() || status.is_server_error() {
            return self.read_whole(response).await;
        }

        // The progress of a project always has a last line that tells the result.
        let at_end = if object == Some(Object::Project) { Outcome::Unknown } else { Outcome::Done(Value::Null) };
        response.map(|body| self.read_stream(body, at_end))
    }

    async fn read_whole(mut self, response: Response) -> Response {
        let (head, body) = response.into_parts();
        let bytes = match axum::body::to_bytes(body, MAX_LINE_BYTES).await {
            Ok(bytes) => bytes,
            Err(error) => return ApiError::unavailable(format!("cannot read the response: {error}")).into_response(),
        };

        let answer: Value = json::from_slice(&bytes).unwrap_or_default();
        if head.status.is_server_error() {
            self.record(Outcome::Failed(answer["message"].as_str().unwrap_or_default().to_owned()));
        } else {
            self.record(outcome_in(&answer).unwrap_or(Outcome::Done(answer)));
        }
        Response::from_parts(head, bytes.into())
    }

    fn read_stream(mut self, body: Body, at_end: Outcome) -> Body {
        let mut chunks = body.into_data_stream();
        let mut lines = ResultScanner::default();

        Body::from_stream(async_stream::stream! {
            while let Some(chunk) = chunks.next().await {
                if let Some(outcome) = chunk.as_ref().map_or(Some(Outcome::Unknown), |bytes| lines.scan(bytes)) {
                    self.record(outcome);
                }
                self.has_sent_progress = true;
                yield chunk;
            }
            self.record(if self.state.stop.is_cancelled() { Outcome::Unknown } else { at_end });
        })
    }

    /// Only the first call counts.
    fn record(&mut self, outcome: Outcome) {
        let Some(mut change) = self.change.take() else { return };
        if let Outcome::Done(answer) = &outcome {
            change.complete(&self.state, answer);
        }

        let RequestedChange { action, entry, .. } = change;
        let participle = action.participle;
        let was = if action.verb == "prune" { "were" } else { "was" };
        let entry = match outcome {
            // It keeps the time of the request, and so comes before its effects.
            Outcome::Done(_) => Entry { what: format!("{was} {participle}"), ..entry },
            Outcome::Detached => Entry { what: format!("is being {participle}"), ..entry }.because(Entry::DETACHED),
            Outcome::Unknown => {
                Entry { what: format!("{was} to be {participle}"), ..entry }.because(Entry::DISCONNECTED)
            }
            Outcome::Failed(why) if NotAllowed::is_reported_in(&why) => {
                let what = format!("may not be {participle}");
                Entry {
                    kind: EntryKind::Refusal,
                    severity: Severity::Warning,
                    what,
                    cause: Some(without_output(&why)),
                    ..entry
                }
            }
            Outcome::Failed(why) => {
                // The errors about channels, targets and the like may quote an address with a token in it.
                let may_quote = !matches!(action.object, Object::Other(_)) && !why.is_empty();
                let cause = may_quote.then(|| without_output(&why));
                let what = format!("could not be {participle}");
                Entry { time: self.state.now(), severity: Severity::Warning, what, cause, ..entry }
            }
        };
        entry.record();
    }
}

impl Drop for PendingChange {
    fn drop(&mut self) {
        let goes_on = self.change.as_ref().is_some_and(|change| change.outlasts_client);
        let is_detached = goes_on && self.has_sent_progress && !self.state.stop.is_cancelled();
        self.record(if is_detached { Outcome::Detached } else { Outcome::Unknown });
    }
}

/// Finds the result among JSON lines, however they are cut into chunks.
#[derive(Default)]
struct ResultScanner {
    line: Vec<u8>,
}

impl ResultScanner {
    fn scan(&mut self, chunk: &[u8]) -> Option<Outcome> {
        chunk.split_inclusive(|byte| *byte == b'\n').find_map(|part| {
            if self.line.len() < MAX_LINE_BYTES {
                self.line.extend_from_slice(part);
            }

            let line = part.ends_with(b"\n").then(|| std::mem::take(&mut self.line))?;
            outcome_in(&json::from_slice(&line).ok()?)
        })
    }
}

/// Reads a line of Hoist's progress, which has a tag, of Docker's, or of a build.
fn outcome_in(line: &Value) -> Option<Outcome> {
    let failed = |why: &Value| why.as_str().map(|why| Outcome::Failed(why.to_owned()));
    match line["kind"].as_str().or(line["event"].as_str()) {
        Some("done") => Some(Outcome::Done(Value::Null)),
        Some("error") => failed(&line["message"]),
        Some(_) => None,
        None => failed(&line["error"]).or_else(|| failed(&line["error"]["message"])),
    }
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::{ProjectEvent, VolumeEvent};
    use serde_json::json;

    use super::*;

    #[test]
    fn the_last_line_of_each_kind_of_stream_decides_in_chunks_of_any_size() {
        let failed = || Outcome::Failed("full".into());
        let retried =
            json!(ProjectEvent::Resource { resource: "a".into(), state: "b".into(), error: Some("c".into()) });

        for (last, expected) in [
            (json!(ProjectEvent::Done), Outcome::Done(Value::Null)),
            (json!(ProjectEvent::Error { message: "full".into(), exit_code: 1 }), failed()),
            (json!(VolumeEvent::Error { message: "full".into() }), failed()),
            (json!({"error": "full"}), failed()),
        ] {
            let text = format!("{retried}\n \n{last}\r\n");
            for size in [1, 7, text.len()] {
                let mut scanner = ResultScanner::default();
                let found = text.as_bytes().chunks(size).find_map(|chunk| scanner.scan(chunk));
                assert_eq!(found.as_ref(), Some(&expected), "{text}");
            }
        }
    }
}
