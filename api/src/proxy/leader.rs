//! Forwards changes of the cluster's state to the leader, the only manager that can apply them. Clients may contact any
//! manager.

use axum::{
    extract::{Request, State},
    http::Method,
    middleware::Next,
    response::{IntoResponse, Response},
};

use super::{gaps, to_node, was_forwarded, workers};
use crate::{ApiState, access, error::ApiError, problems::Contact};

/// The header with the log's index at the time of the leader's answer.
const RAFT_INDEX_HEADER: &str = "hoist-index";

/// Answers reads here once all acknowledged changes have arrived; forwards changes unless this manager is the leader.
pub async fn to_leader(State(state): State<ApiState>, request: Request, next: Next) -> Response {
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return read(&state, request, next).await;
    }
    let passed = was_forwarded(&request);
    let Some(leader) = state.member.other_leader_for_change().await else {
        let lacks_leader = || state.member.is_active() && state.member.leader() == Some(0);
        let had_no_leader = lacks_leader();
        let mut response = next.run(request).await;
        let Some(control) = state.member.control() else { return response };
        if passed {
            response.headers_mut().insert(RAFT_INDEX_HEADER, control.index().into());
        }

        // The refusal alone would suggest trying another manager.
        if had_no_leader && lacks_leader() {
            gaps::mark_stale(response.headers_mut(), &Contact::without_leader(&state, &control).await);
        }
        return response;
    };
    if passed {
        return ApiError::unavailable("the cluster's leader has just changed; try again").into_response();
    }
    match to_node(&state, &leader, request).await {
        Ok(mut response) => {
            let index =
                response.headers_mut().remove(RAFT_INDEX_HEADER).and_then(|index| index.to_str().ok()?.parse().ok());
            if let Some((index, control)) = index.zip(state.member.control()) {
                control.caught_up(index).await;
            }
            response
        }
        Err(error) => error.into_response(),
    }
}

/// Answers a read locally once all acknowledged changes have arrived. Headers say which parts of the cluster did not
/// confirm the answer. Without a leader, the handler also finds the [`Contact`] in its request.
pub async fn read(state: &ApiState, mut request: Request, next: Next) -> Response {
    let is_current = state.member.caught_up().await;
    let Some(control) = state.member.control() else { return next.run(request).await };

    if !is_current {
        let contact = Contact::without_leader(state, &control).await;
        request.extensions_mut().insert(contact.clone());
        let mut response = next.run(request).await;
        gaps::mark_stale(response.headers_mut(), &contact);
        return response;
    }

    // Users who are no admins may know the nodes, but not what others run there.
    let is_privileged = workers::route(&request).is_some_and(|route| !route.for_workers) && access::rights().is_none();
    let mut response = next.run(request).await;
    control.store().view(|tables| {
        gaps::name_lost_nodes(response.headers_mut(), tables);
        if is_privileged {
            gaps::name_unconfirmed(response.headers_mut(), tables);
        }
    });
    response
}
