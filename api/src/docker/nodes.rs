//! `/nodes`

use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
};
use hoist_engine::EventActor;
use hoist_proto::spec::{Node, NodeState};

use super::swarm::manager;
use crate::{
    ApiState, body::JsonBody, dto::node as dto, error::ApiError, params::QueryParams, problems::Contact,
    translate::swarm as translate,
};

/// `GET /nodes`
pub async fn list(
    State(state): State<ApiState>,
    stale: Option<Extension<Contact>>,
    params: QueryParams,
) -> Result<Json<Vec<dto::Node>>, ApiError> {
    let control = manager(&state)?;
    let filters = params.filters()?.only(&["id", "label", "membership", "name", "node.label", "role"])?;
    let fits = |node: &Node| {
        let name = node.spec.name.as_deref().unwrap_or(&node.description.hostname);
        filters.any("id", |value| node.id.as_str().starts_with(value.as_str()))
            && filters.any("name", |value| name.starts_with(value.as_str()))
            && filters.any("role", |value| value == translate::role(node.spec.role))
            && filters.any("membership", |value| value == "accepted")
            && filters.labels(&node.description.engine_labels)
            && filters.any("node.label", |value| match value.split_once('=') {
                Some((key, value)) => node.spec.labels.get(key).is_some_and(|label| label == value),
                None => node.spec.labels.contains_key(value),
            })
    };
    let nodes = control.nodes();
    Ok(Json(nodes.into_iter().filter(fits).map(|node| describe(&state, node, stale.as_deref())).collect()))
}

/// Only a leader hears from the nodes, so without one, none is known to be ready.
fn describe(state: &ApiState, mut node: Node, stale: Option<&Contact>) -> dto::Node {
    let Some(contact) = stale else { return translate::node(&node, state.member.leader()) };

    if node.status.state == NodeState::Ready {
        node.status.state = NodeState::Unknown;
    }
    if let Some(raft) = &mut node.raft {
        raft.reachable = !contact.silent.contains_key(&node.id);
    }
    translate::node(&node, None)
}

/// Returns this node's id for `self`, and other names unchanged.
fn named(state: &ApiState, name: String) -> String {
    match state.member.node() {
        Some(node) if name == "self" => node.to_string(),
        _ => name,
    }
}

/// `GET /nodes/{id}`
pub async fn inspect(
    State(state): State<ApiState>,
    stale: Option<Extension<Contact>>,
    Path(name): Path<String>,
) -> Result<Json<dto::Node>, ApiError> {
    let control = manager(&state)?;
    let node = control.node(&named(&state, name))?;
    Ok(Json(describe(&state, node, stale.as_deref())))
}

/// `POST /nodes/{id}/update`
pub async fn update(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
    JsonBody(body): JsonBody<dto::NodeSpec>,
) -> Result<StatusCode, ApiError> {
    let control = manager(&state)?;
    let version: u64 =
        params.number("version")?.ok_or_else(|| ApiError::bad_request("invalid node version: it is missing"))?;
    control.update_node(&name, Some(version), translate::node_spec(body)?).await?;
    if let Ok(node) = control.node(&name) {
        publish(&state, "update", &node);
        // A leader that is demoted stops responding before the demotion is complete.
        if state.member.node() != Some(node.id) {
            control.wait_for_demotion(&name).await;
        }
    }
    Ok(StatusCode::OK)
}

/// `DELETE /nodes/{id}`
pub async fn remove(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
) -> Result<StatusCode, ApiError> {
    let control = manager(&state)?;
    let node = control.node(&name)?;
    control.remove_node(&name, params.flag("force")).await?;
    publish(&state, "remove", &node);
    Ok(StatusCode::OK)
}

fn publish(state: &ApiState, action: &str, node: &Node) {
    let name = node.spec.name.as_deref().unwrap_or(&node.description.hostname);
    let attributes = [("name".to_owned(), name.to_owned())].into();
    state.engine.events().publish("node", action, EventActor { id: node.id.to_string(), attributes });
}
