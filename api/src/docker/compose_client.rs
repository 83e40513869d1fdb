//! Recognises the requests of Docker Compose, which can take turns with Hoist's on one project.

use axum::http::{HeaderMap, header};
use hoist_engine::HookRunner;

/// Returns the version of the Docker Compose that has sent a request. Older ones do not name themselves.
pub(super) fn version(headers: &HeaderMap) -> Option<&str> {
    let agent = headers.get(header::USER_AGENT)?.to_str().ok()?;
    Some(agent.strip_prefix("compose/")?.trim_start_matches('v'))
}

/// Docker's engine has no hooks, so its Compose runs them itself.
pub(super) fn hook_runner(headers: &HeaderMap) -> HookRunner {
    if version(headers).is_some() { HookRunner::Caller } else { HookRunner::Engine }
}
