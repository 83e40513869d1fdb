//! The data of services: where it is, and the orders that give it up.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};
use futures_util::future::join_all;
use hoist_proto::{
    id::{NodeId, ServiceId},
    protocol::Protocol,
    spec::{
        Claim, ClaimHolders, DataFinding, DataKind, DataState, DataSummary, DeletionCause, ForgetRequest, Node,
        NodeData, NodeState, PlannedMounts, ProjectEvent,
    },
};
use hoist_toolbox::{blocking, chain};
use tokio::sync::mpsc::Sender;

use super::{
    data_calls::{FindMissingData, ForgetData, MeasureData, ReleaseAnonymous},
    node_call::{call_node, is_own},
};
use crate::{ApiState, body::JsonBody, error::ApiError, params::QueryParams};

/// Returns the nodes that can be asked about their claims and their trash.
pub(super) fn reachable_nodes(state: &ApiState) -> Result<Vec<Node>, ApiError> {
    let mut nodes = state.control()?.nodes();
    nodes.retain(|node| {
        is_own(state, node) || node.status.state == NodeState::Ready && node.description.protocol >= Protocol::CLAIMS
    });
    Ok(nodes)
}

/// `GET /hoist/v1/projects/{name}/data`
pub async fn of_project(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
) -> Result<Json<Vec<DataSummary>>, ApiError> {
    let control = state.control()?;
    let mut all = control.project_data(&name);
    if all.is_empty() {
        control.project(&name)?;
    }

    if params.flag("size") {
        measure_data(&state, &mut all).await;
    }
    Ok(Json(all))
}

/// Asks the nodes whether the data is there, and how large it is. That of a node that does not answer stays without a size.
#[hoist_toolbox::boxed]
pub async fn measure_data(state: &ApiState, all: &mut [DataSummary]) {
    let mut sources: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for one in all.iter() {
        sources.entry(one.node.clone()).or_default().push(one.data.source.clone());
    }

    let nodes = reachable_nodes(state).unwrap_or_default();
    let requests = nodes.iter().filter_map(|node| {
        let step = MeasureData { sources: sources.remove(&node.id)? };
        Some(async move { (&node.id, call_node(state, node, step).await) })
    });
    let answers: BTreeMap<_, _> = join_all(requests.collect::<Vec<_>>()).await.into_iter().collect();

    for one in all {
        match answers.get(&one.node).and_then(|answer| answer.as_ref().ok()?.get(&one.data.source)) {
            Some(DataFinding::Missing) => one.state = DataState::Missing,
            Some(DataFinding::Present(size)) => one.size = *size,
            None => {}
        }
    }
}

/// Returns why a node would refuse to start one of these containers. One that cannot be asked still checks at the start.
#[hoist_toolbox::boxed]
pub async fn find_missing_data(state: &ApiState, node: &NodeId, containers: Vec<PlannedMounts>) -> Option<String> {
    let node = state.member.control()?.node(node.as_str()).ok()?;
    call_node(state, &node, FindMissingData { containers }).await.unwrap_or_else(|error| {
        tracing::info!(error = chain(&error), "cannot check the data of services before they are replaced");
        None
    })
}

/// Takes [`FindMissingData`] on this node.
pub(super) async fn find_missing_here(state: &ApiState, containers: Vec<PlannedMounts>) -> Option<String> {
    for planned in containers {
        if let Err(error) = state.engine.check_planned_mounts(planned).await {
            return Some(chain(&error));
        }
    }
    None
}

/// `GET /hoist/v1/nodes/{id}/data`
pub async fn of_node(State(state): State<ApiState>, Path(name): Path<String>) -> Result<Json<NodeData>, ApiError> {
    let control = state.control()?;
    Ok(Json(control.node_data(&control.node(&name)?.id)))
}

/// `GET /hoist/v1/node/claims`: this node's own record, which needs no manager.
pub async fn own_claims(State(state): State<ApiState>) -> Json<Vec<Claim>> {
    Json(state.engine.volumes().claims())
}

/// `POST /hoist/v1/data/forget`: lets services start without data that is missing. It deletes nothing.
pub async fn forget(
    State(state): State<ApiState>,
    JsonBody(request): JsonBody<ForgetRequest>,
) -> Result<StatusCode, ApiError> {
    let control = state.control()?;
    let source = &request.source;
    let mut claimed = control.data_named(source);

    // A node that was removed is known only to its claims.
    let node = match &request.node {
        Some(name) => Some(match claimed.iter().find(|one| one.node_name == *name) {
            Some(one) => one.node.clone(),
            None => control.node(name)?.id,
        }),
        None => None,
    };
    claimed.sort_by_key(|one| Some(&one.node) != node.as_ref());

    let mut nodes = reachable_nodes(&state)?;
    nodes.retain(|other| node.as_ref().is_none_or(|node| other.id == *node));
    let step = || ForgetData { source: source.clone(), even_if_present: node.is_some() };
    let answers = join_all(nodes.iter().map(|node| call_node(&state, node, step()))).await;

    let was_lost = control.forget_lost_data(source, node.as_ref()).await?;
    if was_lost || answers.iter().any(|answer| matches!(answer, Ok(true))) {
        return Ok(StatusCode::NO_CONTENT);
    }
    match answers.into_iter().find_map(Result::err) {
        Some(error) => Err(ApiError::unavailable(chain(&error))),
        None => Err(why_not_forgotten(source, &claimed)),
    }
}

fn why_not_forgotten(source: &str, claimed: &[DataSummary]) -> ApiError {
    let down = claimed.iter().find(|one| one.state == DataState::NodeDown);
    let Some(DataSummary { data, node_name, state, .. }) = down.or(claimed.first()) else {
        return ApiError::not_found(format!(
            "no service has written to {source}; \"hoist compose data\" lists what has been"
        ));
    };

    ApiError::conflict(match (state, data.kind) {
        (DataState::NodeDown, _) => format!(
            "{data} is on node {node_name}, which is down; if it never comes back, run \"hoist node rm {node_name}\" first"
        ),
        (_, DataKind::Volume) => {
            format!("{data} is not missing on node {node_name}; \"hoist volume rm {source}\" there deletes it")
        }
        _ => format!("{data} is not missing on node {node_name}; to leave it behind there, add --node {node_name}"),
    })
}

/// Takes [`ForgetData`] on this node.
pub(super) async fn forget_here(state: &ApiState, source: String, even_if_present: bool) -> bool {
    let volumes = state.engine.volumes().clone();
    let ended = blocking(move || {
        volumes.end_claims("a user has given it up", |claim, data| {
            // A named volume that exists would still tie its services to this node.
            let is_forced = even_if_present && data.kind != DataKind::Volume;
            data.is_named(&source) && (is_forced || volumes.absence(&claim.owner, data).is_some())
        })
    });
    !ended.await.is_empty()
}

/// What `down` or `compose rm` was asked to remove.
pub(super) struct ServiceRemoval {
    pub(super) project: String,
    /// Their names in the project's file; empty means all.
    pub(super) services: Vec<String>,
    pub(super) deletes: bool,
}

/// Gives up the anonymous volumes of a project's removed services, whose next containers get new ones, as with Compose.
/// None is deleted after this has returned, or after the `client` has gone. Fails if one was to be deleted, and is kept.
pub(super) async fn release_anonymous_volumes(
    state: &ApiState,
    removal: &ServiceRemoval,
    client: Option<&Sender<ProjectEvent>>,
) -> Result<(), String> {
    let &ServiceRemoval { ref project, ref services, deletes } = removal;
    let Ok(control) = state.control() else { return Ok(()) };
    let mut abandoned = control.abandoned_anonymous_volumes(project, services);
    if abandoned.is_empty() {
        return Ok(());
    }

    let _order = deletes.then(|| control.order_anonymous_deletion(abandoned.values().flatten(), client));
    let nodes = reachable_nodes(state).unwrap_or_default();
    let requests = nodes.iter().filter_map(|node| {
        let services = abandoned.remove(&node.id)?;
        let step = ReleaseAnonymous { services, deletes, needs_confirmation: deletes };
        Some(call_node(state, node, step))
    });
    let answers = join_all(requests.collect::<Vec<_>>()).await;

    let errors: Vec<String> = answers.into_iter().filter_map(Result::err).map(|error| chain(&error)).collect();
    for error in &errors {
        tracing::warn!(project, error, "anonymous volumes stay with their services");
    }
    match errors.first().filter(|_| deletes) {
        Some(why) => Err(format!("anonymous volumes are kept: {why}; repeat the command when the node answers again")),
        None => Ok(()),
    }
}

/// Fails unless a command is waiting for the deletion of these services' anonymous volumes.
pub(super) async fn confirm_deletion(state: &ApiState, services: &[ServiceId]) -> Result<(), ApiError> {
    for service in services {
        if !state.member.is_deletion_ordered(service.as_str()).await {
            return Err(ApiError::conflict("no manager has confirmed the deletion of anonymous volumes"));
        }
    }
    Ok(())
}

/// Takes [`ReleaseAnonymous`] on this node.
pub(super) async fn release_here(state: &ApiState, services: Vec<ServiceId>, deletes: bool) {
    let volumes = state.engine.volumes().clone();
    let mut claims = volumes.claims();
    claims.retain(|claim| services.contains(&claim.service));

    let anonymous = claims.iter().flat_map(Claim::all_data).filter(|data| data.kind == DataKind::AnonymousVolume);
    let doomed: Vec<String> = anonymous.filter(|_| deletes).map(|data| data.source.clone()).collect();
    for name in doomed {
        if let Err(error) = state.engine.delete_volume(&name, DeletionCause::Down, ClaimHolders::none()).await {
            tracing::info!(volume = name, error = chain(&error), "keeping an anonymous volume");
        }
    }

    blocking(move || {
        volumes.end_claims("its service was removed", |claim, data| {
            data.kind == DataKind::AnonymousVolume && services.contains(&claim.service)
        })
    })
    .await;
}
