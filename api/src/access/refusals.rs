//! Records on the timeline the requests that were turned down.

use axum::{
    http::{Method, StatusCode},
    response::Response,
};
use hoist_link::access::without_token;
use hoist_timeline::{Entry, EntryKind, Severity};
use hoist_toolbox::json;

use crate::{ApiState, client_identity::ClientIdentity, error::ApiError};

const MAX_PATH_CHARS: usize = 200;
const MAX_CAUSE_CHARS: usize = 500;
const MAX_ERROR_BYTES: usize = 1 << 20;

fn quoted(text: &str, most_chars: usize) -> String {
    without_token(text).chars().take(most_chars).collect()
}

pub(super) fn entry(state: &ApiState, method: &Method, path: &str) -> Entry {
    let subject = format!("request {}", quoted(&format!("{method} {path}"), MAX_PATH_CHARS));
    Entry::new(state.now(), EntryKind::Refusal, subject, "was refused").with_severity(Severity::Warning)
}

/// Records a request that the dashboard has turned down by itself.
pub fn record(state: &ApiState, peer: &ClientIdentity, method: &Method, path: &str, why: &str) {
    peer.sign(entry(state, method, path)).because(why).record();
}

/// Records a request if the gate, its handler or the leader has refused it. An entry that has a cause is of a request whose
/// caller is not told.
pub(super) async fn follow(entry: Entry, outcome: Result<Response, ApiError>) -> Result<Response, ApiError> {
    let response = match outcome {
        Ok(response) if response.status() == StatusCode::FORBIDDEN => response,
        Err(error) if error.status == StatusCode::FORBIDDEN || entry.cause.is_some() => {
            let cause = entry.cause.clone().unwrap_or_else(|| quoted(&error.message, MAX_CAUSE_CHARS));
            entry.because(cause).record();
            return Err(error);
        }
        other => return other,
    };

    let (head, body) = response.into_parts();
    let bytes = axum::body::to_bytes(body, MAX_ERROR_BYTES).await.unwrap_or_default();
    let answer: serde_json::Value = json::from_slice(&bytes).unwrap_or_default();
    let message = answer["message"].as_str().or(answer["errors"][0]["message"].as_str());

    Entry { cause: message.map(|message| quoted(message, MAX_CAUSE_CHARS)), ..entry }.record();
    Ok(Response::from_parts(head, bytes.into()))
}
