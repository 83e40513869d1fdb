//! `/hoist/v1/devices`

mod nodes;

use std::{collections::BTreeMap, os::unix::fs::MetadataExt};

use axum::{
    Json,
    body::Body,
    extract::{Request, State as With},
    http::{Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use hoist_device::{InventoryDevice, InventoryKind};
use hoist_proto::spec::{DeviceMetrics, DeviceProcess, DeviceUsageTotals};
use hoist_toolbox::blocking;
use hoist_toolbox::json;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    ApiState, body::JsonBody, client_identity::ClientIdentity, dto::device::DeviceListResponse as Listed,
    error::ApiError, params::QueryParams, proxy::to_node,
};

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct DeviceListEntry {
    kind: String,
    name: String,
    aliases: Vec<String>,
    index: u32,
    source: hoist_device::Source,
    capabilities: Vec<String>,
    /// Whether any number of containers may use it at the same time, without being counted.
    open: bool,
    model: String,
    /// In bytes.
    memory: Option<u64>,
    #[serde(rename = "PCI")]
    pci: String,
    driver_version: String,
    compute_capability: String,
    mig_profile: String,
    parent: String,
    numa_node: Option<u32>,
    links: BTreeMap<String, u32>,
    shares: u32,
    set_aside: Option<String>,
    /// Whether it was set aside because of a fault.
    faulty: bool,
    /// The node's name.
    node: String,
    figures: Option<DeviceMetrics>,
    processes: Vec<DeviceProcessEntry>,
    /// The device nodes in a container that has the device.
    nodes: Vec<String>,
    holders: Vec<DeviceHolderEntry>,
}

/// A process that uses a device.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct DeviceProcessEntry {
    #[serde(rename = "PID")]
    pid: u32,
    command: String,
    user: String,
    /// The name of its container; empty if it is not in any local container that has the device.
    container: String,
    /// The device memory that it uses, in bytes.
    memory: Option<u64>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct DeviceHolderEntry {
    id: String,
    name: String,
    /// The user for whom a job runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    /// The job's number.
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<String>,
    #[serde(rename = "Use")]
    used: DeviceUsageTotals,
    /// The number of parts; `null` for the whole device, or if it is shared without parts.
    parts: Option<u32>,
}

/// `GET /hoist/v1/devices`: lists this node's devices; with `nodes=all` on a manager, those of the whole cluster.
pub async fn list(
    With(state): With<ApiState>,
    peer: ClientIdentity,
    params: QueryParams,
) -> Result<Json<Listed>, ApiError> {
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
        listed.devices.iter_mut().for_each(|device| hide_others(device, &caller.user));
    }
    Ok(Json(listed))
}

/// Removes what a device's entry says about the containers and processes of other users.
fn hide_others(device: &mut Value, user: &str) {
    if let Some(processes) = device["Processes"].as_array_mut() {
        processes.retain(|process| process["User"] == user);
    }
    let holders = device["Holders"].as_array_mut();
    for holder in holders.into_iter().flatten().filter(|holder| holder["User"] != user) {
        (holder["Id"], holder["Job"], holder["User"]) = ("".into(), Value::Null, Value::Null);
        holder["Name"] = "another user".into();
    }
}

async fn here(state: &ApiState) -> Result<Listed, ApiError> {
    let devices = state.engine.devices().clone();
    let (measured, inventory) = blocking(move || (devices.measurements(), devices.inventory())).await;
    let node = hoist_toolbox::host_name();
    let mut shown = Vec::new();
    for kind in &inventory.kinds {
        for device in &kind.devices {
            let figures = measured.iter().find(|one| one.kind == kind.name && one.name == device.name);
            let seen = show(state, kind, device, &node, figures.map(|one| one.figures.clone())).await;
            shown.push(json::to_value(&seen).map_err(|error| ApiError::internal(error.to_string()))?);
        }
    }
    Ok(Listed { devices: shown, warnings: inventory.warnings })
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
            user: label("hoist.job.user"),
            job: label("hoist.job.number"),
            used: devices.usage_of(&hold.holder),
            id: hold.holder,
            // 0 means that it shares the device without parts.
            parts: hold.parts.filter(|parts| *parts > 0),
        });
    }
    let processes = figures
        .iter()
        .flat_map(|figures| &figures.processes)
        .map(|process| identify_process(process, &holders))
        .collect();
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
        node: node.to_owned(),
        figures,
        processes,
        nodes: device.edits.device_nodes.iter().map(|node| node.host().to_owned()).collect(),
        holders,
    }
}

/// Finds the user and container of a process, as far as the kernel shows them.
fn identify_process(process: &DeviceProcess, holders: &[DeviceHolderEntry]) -> DeviceProcessEntry {
    let read = |file: &str| fs_err::read_to_string(format!("/proc/{}/{file}", process.pid)).unwrap_or_default();
    let groups = read("cgroup");
    let holder = holders.iter().find(|holder| groups.contains(&holder.id));
    let owner = std::fs::metadata(format!("/proc/{}", process.pid)).map(|metadata| metadata.uid());
    let name = owner.map(|uid| {
        let user = nix::unistd::User::from_uid(nix::unistd::Uid::from_raw(uid)).ok().flatten();
        user.map_or_else(|| uid.to_string(), |user| user.name)
    });
    DeviceProcessEntry {
        pid: process.pid,
        command: read("comm").trim_end().to_owned(),
        user: holder.and_then(|holder| holder.user.clone()).or(name.ok()).unwrap_or_default(),
        container: holder.map(|holder| holder.name.clone()).unwrap_or_default(),
        memory: process.memory,
    }
}

/// The body of the requests that set a device aside and return it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceSelectionBody {
    kind: String,
    name: String,
    reason: String,
}

/// Sets a device aside: no other container gets it until it is returned, but those that have it keep it. The parameter
/// `node` selects another node of the cluster.
pub async fn set_aside(
    With(state): With<ApiState>,
    params: QueryParams,
    JsonBody(one): JsonBody<DeviceSelectionBody>,
) -> Result<Response, ApiError> {
    if let Some(answer) = elsewhere(&state, &params, "/hoist/v1/devices/aside", &one).await? {
        return Ok(answer);
    }
    let reason = if one.reason.is_empty() { "by command".to_owned() } else { one.reason };
    let devices = state.engine.devices().clone();
    let work = move || devices.set_aside(&one.kind, &one.name, &reason);
    blocking(work).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub async fn take_back(
    With(state): With<ApiState>,
    params: QueryParams,
    JsonBody(one): JsonBody<DeviceSelectionBody>,
) -> Result<Response, ApiError> {
    if let Some(answer) = elsewhere(&state, &params, "/hoist/v1/devices/return", &one).await? {
        return Ok(answer);
    }
    let devices = state.engine.devices().clone();
    let work = move || devices.make_available(&one.kind, &one.name);
    blocking(work).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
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
    Ok(Some(to_node(state, &node, request).await?))
}

/// Returns a kind of devices as a CDI specification.
pub async fn specification(
    With(state): With<ApiState>,
    params: QueryParams,
) -> Result<Json<hoist_device::cdi::CdiSpec>, ApiError> {
    let kind = params.text("kind").unwrap_or_default().to_owned();
    let devices = state.engine.devices().clone();
    let spec = blocking(move || devices.specification(&kind)).await?;
    Ok(Json(spec))
}
