//! `/hoist/v1/devices`

mod nodes;
mod recorded;

use std::os::unix::fs::MetadataExt;

use axum::{
    Json,
    body::Body,
    extract::{Request, State},
    http::{Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use hoist_device::{InventoryDevice, InventoryKind};
use hoist_proto::spec::{DeviceMetrics, DeviceProcess};
use hoist_toolbox::blocking;

use self::recorded::RecordedDevices;
use crate::{
    ApiState,
    body::JsonBody,
    client_identity::ClientIdentity,
    dto::device::{DeviceHolderEntry, DeviceListEntry, DeviceListResponse, DeviceProcessEntry, DeviceSelectionBody},
    error::ApiError,
    params::QueryParams,
    proxy::ask_node,
    user_database,
};

/// `GET /hoist/v1/devices`: lists this node's devices; with `nodes=all` on a manager, those of the whole cluster.
pub async fn list(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    params: QueryParams,
) -> Result<Json<DeviceListResponse>, ApiError> {
    let mut listed = here(&state).await?;
    match params.text("nodes") {
        None | Some("") => {}
        Some("all") => nodes::add_others(&state, &mut listed).await?,
        Some(other) => {
            return Err(ApiError::bad_request(format!("nodes={other} is not supported: expected nodes=all")));
        }
    }
    // A worker does not know who is an admin of the queue.
    let caller = peer.caller();
    if peer.is_unprivileged() && !state.member.control().is_some_and(|control| control.can_see_all_users(&caller)) {
        let is_public = state.member.control().is_some_and(|control| control.queue_spec().public_queue);
        listed.devices.iter_mut().for_each(|device| hide_others(device, &caller.user, is_public));
    }
    Ok(Json(listed))
}

/// Removes what would reveal the work of other users. A public queue shows whose job it is.
fn hide_others(device: &mut DeviceListEntry, user: &str, is_public: bool) {
    device.processes.retain(|process| process.user == user);
    for holder in device.holders.iter_mut().filter(|holder| holder.user.as_deref() != Some(user)) {
        holder.id.clear();
        holder.name = "another user".into();
        if !is_public {
            (holder.job, holder.user) = (None, None);
        }
    }
}

async fn here(state: &ApiState) -> Result<DeviceListResponse, ApiError> {
    let devices = state.engine.devices().clone();
    let (measured, inventory) = blocking(move || (devices.measurements(), devices.inventory())).await;
    let node = hoist_toolbox::host_name();
    let mut shown = Vec::new();
    for kind in &inventory.kinds {
        for device in &kind.devices {
            let figures = measured.iter().find(|one| one.kind == kind.name && one.name == device.name);
            shown.push(show(state, kind, device, &node, figures.map(|one| one.figures.clone())).await);
        }
    }
    Ok(DeviceListResponse { devices: shown, warnings: inventory.warnings })
}

async fn show(
    state: &ApiState,
    kind: &InventoryKind,
    device: &InventoryDevice,
    node: &str,
    figures: Option<DeviceMetrics>,
) -> DeviceListEntry {
    let mut holders = Vec::new();
    let devices = state.engine.devices();
    for hold in devices.holds(&kind.name, &device.name) {
        let container = state.engine.inspect(&hold.holder).await.ok();
        let label = |name: &str| container.as_ref().and_then(|one| one.effective.labels.get(name).cloned());
        holders.push(DeviceHolderEntry {
            name: container.as_ref().map_or_else(|| hold.holder.clone(), |container| container.name.clone()),
            user: label(hoist_proto::label::JOB_USER),
            job: label(hoist_proto::label::JOB_NUMBER),
            used: devices.usage_of(&hold.holder),
            id: hold.holder,
            // 0 means that the holder shares the device without parts.
            parts: hold.parts.filter(|parts| *parts > 0),
        });
    }
    let processes = figures.iter().flat_map(|figures| &figures.processes);
    let lookups: Vec<_> = processes.map(|process| identify_process(process, &holders)).collect();
    let processes = futures_util::future::join_all(lookups).await;
    let facts = device.facts.clone();
    DeviceListEntry {
        kind: kind.name.clone(),
        name: device.name.clone(),
        aliases: device.aliases.clone(),
        index: device.index,
        source: kind.source,
        capabilities: kind.capabilities.clone(),
        open: kind.open,
        model: facts.model,
        memory: facts.memory,
        pci: facts.pci,
        driver_version: facts.driver_version,
        compute_capability: facts.compute,
        mig_profile: facts.mig_profile,
        parent: facts.parent,
        numa_node: facts.numa,
        links: facts.links,
        shares: device.shares,
        set_aside: device.set_aside.clone(),
        faulty: device.faulty,
        blocked: false,
        node: node.to_owned(),
        figures,
        processes,
        nodes: device.edits.device_nodes.iter().map(|node| node.host().to_owned()).collect(),
        holders,
        node_id: None,
    }
}

/// Finds the user and container of a process, if the kernel exposes them.
async fn identify_process(process: &DeviceProcess, holders: &[DeviceHolderEntry]) -> DeviceProcessEntry {
    let read = |file: &str| fs_err::read_to_string(format!("/proc/{}/{file}", process.pid)).unwrap_or_default();
    let groups = read("cgroup");
    let holder = holders.iter().find(|holder| groups.contains(&holder.id));
    let owner = std::fs::metadata(format!("/proc/{}", process.pid)).map(|metadata| metadata.uid());
    let user = match (holder.and_then(|holder| holder.user.clone()), owner) {
        (None, Ok(uid)) => user_database::account(uid).await.map_or_else(|| uid.to_string(), |account| account.name),
        (user, _) => user.unwrap_or_default(),
    };
    DeviceProcessEntry {
        pid: process.pid,
        command: read("comm").trim_end().to_owned(),
        user,
        container: holder.map(|holder| holder.name.clone()).unwrap_or_default(),
        memory: process.memory,
    }
}

/// Sets a device aside: it is not assigned to further containers until it is returned, but its current holders keep it.
/// The parameter `node` selects another node of the cluster.
pub async fn set_aside(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    params: QueryParams,
    JsonBody(one): JsonBody<DeviceSelectionBody>,
) -> Result<Response, ApiError> {
    check_may_drain(&state, &peer)?;
    let record = RecordedDevices::of(&state, &params)?;

    let answer = match elsewhere(&state, &params, "/hoist/v1/devices/aside", &one).await? {
        Some(answer) => answer,
        None => {
            let DeviceSelectionBody { kind, name, reason } = one.clone();
            let reason = if reason.is_empty() { "by command".to_owned() } else { reason };
            let devices = state.engine.devices().clone();
            blocking(move || devices.set_aside(&kind, &name, &reason)).await?;
            StatusCode::NO_CONTENT.into_response()
        }
    };

    if let Some(record) = record.filter(|_| answer.status().is_success()) {
        record.await_set_aside(&one).await;
    }
    Ok(answer)
}

pub async fn take_back(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    params: QueryParams,
    JsonBody(one): JsonBody<DeviceSelectionBody>,
) -> Result<Response, ApiError> {
    check_may_drain(&state, &peer)?;
    if let Some(answer) = elsewhere(&state, &params, "/hoist/v1/devices/return", &one).await? {
        return Ok(answer);
    }
    let devices = state.engine.devices().clone();
    let work = move || devices.make_available(&one.kind, &one.name);
    blocking(work).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Refuses unprivileged users who are not admins of the queue. Only a manager knows who is one.
fn check_may_drain(state: &ApiState, peer: &ClientIdentity) -> Result<(), ApiError> {
    if !peer.is_unprivileged() || state.member.control().is_some_and(|control| control.is_queue_admin(&peer.caller())) {
        return Ok(());
    }
    Err(ApiError::new(
        StatusCode::FORBIDDEN,
        "only root, or an admin of the queue on a manager, can drain or return a device",
    ))
}

/// Forwards the request if it names another node.
async fn elsewhere(
    state: &ApiState,
    params: &QueryParams,
    path: &str,
    one: &DeviceSelectionBody,
) -> Result<Option<Response>, ApiError> {
    let Some(name) = params.text("node").filter(|name| !name.is_empty()) else { return Ok(None) };
    let node = nodes::named(state, name)?;
    if state.member.node().as_ref() == Some(&node) {
        return Ok(None);
    }
    let body = serde_json::to_vec(one).map_err(|error| ApiError::internal(error.to_string()))?;
    let request = Request::builder()
        .method(Method::POST)
        .uri(path)
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::CONTENT_LENGTH, body.len())
        .body(Body::from(body))
        .map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(Some(ask_node(state, &node, request).await?))
}

/// Returns the devices of one kind as a CDI specification.
pub async fn specification(
    State(state): State<ApiState>,
    params: QueryParams,
) -> Result<Json<hoist_device::cdi::CdiSpec>, ApiError> {
    let kind = params.text("kind").unwrap_or_default().to_owned();
    let devices = state.engine.devices().clone();
    let spec = blocking(move || devices.specification(&kind)).await?;
    Ok(Json(spec))
}
