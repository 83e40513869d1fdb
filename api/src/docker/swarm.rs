//! `/swarm`, the responses of a node outside a cluster to requests about one, and plugins, which Hoist does not have.

use axum::{Json, extract::State, http::StatusCode};
use hoist_link::UnlockKey;
use hoist_manager::control::{ControlApi, ControlError};
use hoist_proto::spec::ClusterSpec;
use serde_json::{Value, json};

use crate::{
    ApiState,
    body::JsonBody,
    dto::{
        swarm as dto,
        system::{RaftLogEnd, RemoteManager, SwarmInfo},
    },
    error::ApiError,
    params::QueryParams,
    translate::swarm as translate,
};
use hoist_engine::{ContainerListOptions, StopOptions};
use hoist_proto::label;

const NOT_A_MANAGER_MESSAGE: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.";

/// Checks that this node can answer for a cluster.
///
/// # Errors
/// 503 if this node is not part of a cluster, or is not a manager.
pub fn require_manager(state: &ApiState) -> Result<(), ApiError> {
    manager(state).map(drop)
}

/// Returns the control plane of a cluster that other nodes can join.
///
/// # Errors
/// Returns Docker's error if this node has no such control plane.
pub fn manager(state: &ApiState) -> Result<ControlApi, ApiError> {
    let told = state.member.membership_info();
    match told.state {
        "active" => state.control(),
        "locked" => Err(locked()),
        _ => Err(ApiError::unavailable(NOT_A_MANAGER_MESSAGE)),
    }
}

fn locked() -> ApiError {
    ApiError::unavailable(
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to unlock it.",
    )
}

/// `GET /swarm`
pub async fn inspect(State(state): State<ApiState>) -> Result<Json<dto::Swarm>, ApiError> {
    let control = manager(&state)?;
    let cluster = control.cluster()?;
    let tokens = control.tokens()?;
    let join_tokens = Some(dto::JoinTokens { worker: tokens.worker, manager: tokens.manager });
    Ok(Json(dto::Swarm { join_tokens, ..translate::cluster(&cluster) }))
}

/// Returns the requested address, or the one in the daemon's settings.
pub fn advertised(state: &ApiState, asked: String) -> String {
    if asked.is_empty() { state.facts().advertise.clone() } else { asked }
}

/// Refuses to make a rootless daemon a cluster node: its networks cannot reach those of other machines.
fn refuse_users(state: &ApiState) -> Result<(), ApiError> {
    match state.facts().rootless {
        Some(_) => Err(ApiError::bad_request(
            "a cluster node needs root for its networks: run this command with the machine's own \
             daemon (sudo hoist swarm …)",
        )),
        None => Ok(()),
    }
}

/// `POST /swarm/init`
pub async fn init(
    State(state): State<ApiState>,
    JsonBody(body): JsonBody<dto::SwarmInitRequest>,
) -> Result<Json<String>, ApiError> {
    refuse_users(&state)?;
    let mut record = blank();
    if let Some(spec) = &body.spec {
        translate::set(&mut record, spec)?;
        // A later update rotates the root certificate if it has a higher number.
        record.spec.force_rotate = spec.ca_config.as_ref().map_or(0, |ca| ca.force_rotate);
    }
    record.spec.autolock |= body.auto_lock_managers;
    let autolock = record.spec.autolock;
    translate::set_networks(&mut record.spec, &body)?;
    let history = body.spec.as_ref().and_then(|spec| spec.orchestration.as_ref());
    let node = state
        .member
        .init(hoist_cluster::SwarmInitOptions {
            listen: body.listen_addr,
            advertise: advertised(&state, body.advertise_addr),
            data_address: body.data_path_addr,
            availability: translate::read_availability(&body.availability)?,
            spec: Some(record.spec),
            force: body.force_new_cluster,
            task_history: history.and_then(|one| one.task_history_retention_limit).map(|_| record.task_history_limit),
        })
        .await?;
    if autolock {
        state
            .control()?
            .update_cluster(None, |cluster, _| {
                // A forced cluster keeps its other settings.
                cluster.spec.autolock = true;
                set_unlock_key(cluster, false)
            })
            .await?;
        state.member.apply_unlock_key(&state.control()?)?;
    }
    Ok(Json(node.to_string()))
}

/// Adds an unlock key if the cluster's spec requires one, replaces it if `rotate` is set, and removes it if the spec
/// does not require one.
fn set_unlock_key(cluster: &mut hoist_proto::spec::Cluster, rotate: bool) -> Result<(), ControlError> {
    let autolock = cluster.spec.autolock;
    let Some(pki) = &mut cluster.pki else { return Ok(()) };
    if rotate && !autolock {
        return Err(ControlError::Precondition("cannot rotate because autolock is not turned on".into()));
    }
    pki.unlock_key = match pki.unlock_key {
        _ if !autolock => None,
        Some(key) if !rotate => Some(key),
        _ => Some(UnlockKey::random().0),
    };
    Ok(())
}

/// Returns a record for checking a spec.
fn blank() -> hoist_proto::spec::Cluster {
    hoist_proto::spec::Cluster {
        id: hoist_proto::id::ClusterId::random(),
        meta: hoist_proto::spec::RecordMeta::default(),
        name: "default".into(),
        task_history_limit: 0,
        spec: ClusterSpec::default(),
        pki: None,
        protocol: hoist_proto::protocol::Protocol::default(),
        mesh_by_hand: false,
        generations: Vec::new(),
    }
}

/// `POST /swarm/join`
pub async fn join(
    State(state): State<ApiState>,
    JsonBody(body): JsonBody<dto::SwarmJoinRequest>,
) -> Result<StatusCode, ApiError> {
    refuse_users(&state)?;
    state
        .member
        .join(hoist_cluster::SwarmJoinOptions {
            listen: body.listen_addr,
            advertise: advertised(&state, body.advertise_addr),
            data_address: body.data_path_addr,
            availability: translate::read_availability(&body.availability)?,
            managers: body.remote_addrs.unwrap_or_default(),
            token: body.join_token,
        })
        .await?;
    Ok(StatusCode::OK)
}

/// `POST /swarm/leave`
pub async fn leave(State(state): State<ApiState>, params: QueryParams) -> Result<StatusCode, ApiError> {
    let is_forced = params.flag("force");
    let of_sessions = ContainerListOptions { all: true, labels: vec![label::SESSION.to_owned()] };
    let mut sessions = state.engine.list(of_sessions).await?;
    sessions.retain(|container| state.member.is_active() && container.spec.labels.contains_key(label::SESSION));
    if !sessions.is_empty() && !is_forced {
        let names: Vec<&str> =
            sessions.iter().map(|container| container.spec.labels[label::SESSION].as_str()).collect();
        return Err(ApiError::conflict(format!(
            "this node has the only copy of the files of these sessions: {}; drain it and start them, which moves their \
             files, or use --force, which leaves their stopped containers here",
            names.join(", ")
        )));
    }

    state.member.leave(is_forced).await?;
    for container in sessions.iter().filter(|container| container.state.status.is_up()) {
        if let Err(error) = state.engine.stop(container.id.as_str(), StopOptions::default()).await {
            tracing::warn!(container = container.name, %error, "cannot stop a session's container");
        }
    }
    Ok(StatusCode::OK)
}

/// `POST /swarm/update`
pub async fn update(
    State(state): State<ApiState>,
    params: QueryParams,
    JsonBody(body): JsonBody<dto::SwarmSpec>,
) -> Result<StatusCode, ApiError> {
    let control = manager(&state)?;
    let version: u64 =
        params.number("version")?.ok_or_else(|| ApiError::bad_request("invalid swarm version: it is missing"))?;
    let (worker, manager) = (params.flag("rotateWorkerToken"), params.flag("rotateManagerToken"));
    let unlock = params.flag("rotateManagerUnlockKey");
    // Check the spec on a copy first, so that the user gets the specific error.
    let mut tried = control.cluster()?;
    let before = tried.spec.force_rotate;
    translate::set(&mut tried, &body)?;
    let ca = body.ca_config.as_ref();
    let own = ca.filter(|ca| !ca.signing_ca_cert.is_empty() || !ca.signing_ca_key.is_empty());
    if own.is_some_and(|ca| ca.signing_ca_cert.is_empty() || ca.signing_ca_key.is_empty()) {
        return Err(ApiError::bad_request("a root CA needs both its certificate and its key"));
    }
    let rotate = ca.is_some_and(|ca| ca.force_rotate > before) || own.is_some();
    control
        .update_cluster(Some(version), |cluster, _| {
            cluster.spec = tried.spec;
            cluster.task_history_limit = tried.task_history_limit;
            if let Some(pki) = &mut cluster.pki {
                hoist_manager::ca::rotate_tokens(pki, worker, manager);
            }
            set_unlock_key(cluster, unlock)
        })
        .await?;
    state.member.apply_unlock_key(&control)?;

    if rotate {
        control.rotate_root(own.map(|ca| (ca.signing_ca_cert.clone(), ca.signing_ca_key.clone()))).await?;
    }
    Ok(StatusCode::OK)
}

/// `GET /swarm/unlockkey`
pub async fn unlock_key(State(state): State<ApiState>) -> Result<Json<dto::SwarmUnlockKey>, ApiError> {
    let cluster = manager(&state)?.cluster()?;
    let key = cluster.pki.and_then(|pki| pki.unlock_key).map(|key| UnlockKey(key).to_string());
    Ok(Json(dto::SwarmUnlockKey { unlock_key: key.unwrap_or_default() }))
}

/// `POST /swarm/unlock`
pub async fn unlock(
    State(state): State<ApiState>,
    JsonBody(body): JsonBody<dto::SwarmUnlockKey>,
) -> Result<StatusCode, ApiError> {
    match state.member.membership_info().state {
        "locked" => state.member.unlock(&body.unlock_key).await?,
        "active" => return Err(ApiError::conflict("swarm is not locked")),
        _ => return Err(ApiError::unavailable("This node is not part of a swarm")),
    }
    Ok(StatusCode::OK)
}

/// Returns the cluster section of `info`.
pub fn swarm_info(state: &ApiState) -> SwarmInfo {
    let told = state.member.membership_info();
    let mut swarm = SwarmInfo {
        node_id: told.node,
        node_addr: told.address,
        local_node_state: told.state.to_owned(),
        control_available: told.manager,
        error: told.error,
        ..SwarmInfo::default()
    };
    if told.state != "active" {
        return swarm;
    }
    swarm.has_session = Some(told.has_session);
    let managers = told.managers.into_iter();
    swarm.remote_managers =
        Some(managers.map(|one| RemoteManager { node_id: one.node_id, addr: one.address }).collect());
    if let Some(control) = state.member.control() {
        let nodes = control.nodes();
        swarm.nodes = nodes.len();
        swarm.managers = nodes.iter().filter(|node| node.raft.is_some()).count();
        swarm.cluster = control.cluster().ok().map(|cluster| translate::cluster(&cluster));
        swarm.log = state.member.raft().map(|raft| RaftLogEnd { term: raft.end.term, index: raft.end.index });
    }
    swarm
}

/// `GET /plugins`: always empty.
pub async fn no_plugins() -> Json<Value> {
    Json(json!([]))
}

/// Answers all other requests about plugins.
pub async fn plugins_unsupported() -> ApiError {
    ApiError::not_implemented("plugins are not supported")
}
