//! `/hoist/v1/node/users`: what the queue asks of the nodes on which its users log in.

use std::time::Duration;

use axum::{
    Json,
    extract::{Request, State},
};
use hoist_manager::control::{UserLookupError, UserLookupResult};
use hoist_proto::spec::{Node, UserAccount, UserQuery};

use super::node_call::{NodeCall, call_node};
use crate::{
    ApiState,
    body::JsonBody,
    error::ApiError,
    proxy::fetch::{self, NodeRequestError},
    user_database::{self, LOOKUP_TIMEOUT},
};

/// `POST /hoist/v1/node/users`
pub async fn query(
    State(state): State<ApiState>,
    JsonBody(query): JsonBody<UserQuery>,
) -> Result<Json<Option<UserAccount>>, ApiError> {
    query.answer(&state).await.map(Json)
}

/// Looks a user up on a node, or else on this machine.
///
/// # Errors
/// Fails if the node or its user database does not answer in time.
#[hoist_toolbox::boxed]
pub async fn look_up_user(state: &ApiState, node: Option<&Node>, query: UserQuery) -> UserLookupResult {
    match node {
        Some(node) => call_node(state, node, query).await.map_err(|error| UserLookupError(error.to_string())),
        None => look_up_here(state, query).await,
    }
}

async fn look_up_here(state: &ApiState, query: UserQuery) -> UserLookupResult {
    let Some(account) = user_database::look_up(query).await? else { return Ok(None) };

    let is_in_socket_group = state.facts().socket_group.is_some_and(|gid| account.gids.contains(&gid));
    Ok(Some(UserAccount { is_in_socket_group, ..account }))
}

impl NodeCall for UserQuery {
    type Answer = Option<UserAccount>;
    const TIMEOUT: Option<Duration> = LOOKUP_TIMEOUT.checked_add(Duration::from_secs(2));

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request("/hoist/v1/node/users", &self)
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        look_up_here(state, self).await.map_err(|error| ApiError::unavailable(error.to_string()))
    }
}
