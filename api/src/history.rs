//! Records on the timeline who has changed what, through the API or the dashboard.
//!
//! The node that a client talks to records its requests, wherever they are answered. `actions` says what a route does,
//! `subject` finds the name of its object, and `outcome` waits for the result.

mod actions;
mod outcome;
mod subject;

use std::sync::Arc;

use axum::{
    extract::{MatchedPath, Request, State},
    middleware::Next,
    response::{IntoResponse, Response},
};
use hoist_engine::EngineError;
use hoist_timeline::{Entry, EntryKind};

use self::{actions::Action, outcome::PendingChange, subject::RequestedChange};
use crate::{
    ApiState, access,
    client_identity::ClientIdentity,
    timeline::{self, TimelineQuery},
};

/// How many of the latest entries are searched for the changes of users.
const SEARCHED_ENTRIES: usize = 2000;

tokio::task_local! {
    static REQUESTER: Arc<str>;
}

/// Returns the user whose change this task is handling.
pub(crate) fn requester() -> Option<Arc<str>> {
    REQUESTER.try_with(Arc::clone).ok()
}

/// Records a request that may change something, and lets its handler act in the name of its user.
pub(crate) async fn record_change(State(state): State<ApiState>, request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>();
    let action = route.and_then(|route| {
        let of_member = || access::rights().and_then(|_| Action::of_member(request.method(), route.as_str()));
        Action::of(request.method(), route.as_str(), request.uri().path()).or_else(of_member)
    });
    let Some(action) = action else { return next.run(request).await };

    let peer = ClientIdentity::of_request(request.extensions(), request.headers());
    let user = peer.name();
    if !peer.is_recorded_here() {
        return REQUESTER.scope(user.into(), next.run(request)).await;
    }

    let (change, request) = match RequestedChange::read(&state, action, &peer, request).await {
        Ok(read) => read,
        Err(error) => return error.into_response(),
    };
    let pending = PendingChange::new(state, change);
    let response = REQUESTER.scope(user.into(), next.run(request)).await;
    pending.follow(response).await
}

/// Starts the container of a `run` and records that, which only happens once the connection has been upgraded.
pub(crate) async fn start_recorded(state: &ApiState, peer: &ClientIdentity, id: &str) -> Result<(), EngineError> {
    // With `--rm`, the container may be gone by the time that its start returns.
    let entry = state.engine.entry_about(id, EntryKind::Change, "was started");
    state.engine.start(id).await?;

    if let Some(entry) = entry {
        peer.sign(entry).record();
    }
    Ok(())
}

/// Returns the latest changes of users, the newest first.
#[hoist_toolbox::boxed]
pub async fn changes_by_users(state: &ApiState) -> Vec<Entry> {
    let query = TimelineQuery { limit: Some(SEARCHED_ENTRIES), unfolded: true, ..TimelineQuery::default() };
    match timeline::query_local(state, query).await {
        Ok(found) => found
            .entries
            .into_iter()
            .map(|row| row.entry)
            .filter(|entry| entry.user.is_some() && entry.kind != EntryKind::Refusal)
            .collect(),
        Err(error) => {
            tracing::warn!(error = error.message, "cannot read the changes of users from the timeline");
            Vec::new()
        }
    }
}

/// Returns what a user has last done to the container with this id.
#[hoist_toolbox::boxed]
pub async fn last_change_of_container(state: &ApiState, id: &str) -> Option<Entry> {
    let is_about_it = |entry: &Entry| entry.log.as_ref().and_then(|log| log.container.as_deref()) == Some(id);
    changes_by_users(state).await.into_iter().find(is_about_it)
}
