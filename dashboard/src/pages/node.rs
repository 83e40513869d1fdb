//! `/nodes/{id}`: one node with its load, disk, GPUs and containers; drains it, and takes it back.

use std::sync::Arc;

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State},
    http::Method,
};
use hoist_api::{dto, error::ApiError};
use hoist_engine::FinishedJobs;
use hoist_proto::spec::{Availability, Node, NodeState};

use super::gpus;
use crate::{
    api::url_encode,
    app::DashboardApp,
    contact,
    data::{
        containers::{self, CONTAINER_COLUMNS, ContainerRow},
        usage_charts,
    },
    frame::{PageContent, PageResult, redirect_to, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{DataTable, StatusTone},
    text::{bytes, plain},
    work::OperationLabels,
};

#[derive(Template)]
#[template(path = "node.html")]
struct NodePage<'a> {
    name: &'a str,
    path: String,
    tone: StatusTone,
    state: &'static str,
    about: String,
    is_in_cluster: bool,
    is_active: bool,
    timeline: String,
    labels: String,
    charts: String,
    gpus: String,
    containers: String,
}

pub fn state(node: &Node) -> (StatusTone, &'static str) {
    match (node.status.state, node.spec.availability) {
        (NodeState::Ready, _) if !contact::knows(&node.id) => (StatusTone::Warn, "unknown"),
        (NodeState::Ready, Availability::Active) => (StatusTone::Good, "ready"),
        (NodeState::Ready, Availability::Drain) => (StatusTone::Idle, "drained"),
        (NodeState::Ready, Availability::Pause) => (StatusTone::Idle, "paused"),
        (NodeState::Unknown, _) => (StatusTone::Busy, "unknown"),
        (NodeState::Down | NodeState::Disconnected, _) => (StatusTone::Bad, "down"),
    }
}

pub fn role(app: &DashboardApp, node: &Node) -> &'static str {
    match node.raft.as_ref().filter(|_| app.state.member.is_active() && contact::is_current()) {
        Some(member) if app.state.member.leader() == Some(member.id) => "leader",
        Some(member) if !member.reachable => "unreachable manager",
        _ if node.manager => "manager",
        _ => "worker",
    }
}

/// Returns a node's labels; only their names for a user who may not see values.
pub fn labels(session: &BrowserSession, node: &Node) -> String {
    let label = |(name, value): (&String, &String)| match session.may_act() && !value.is_empty() {
        true => format!("{name}={value}"),
        false => name.clone(),
    };
    plain(&node.spec.labels.iter().map(label).collect::<Vec<_>>().join(", "))
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(id): Path<String>,
    wish: PageQuery,
) -> PageResult {
    let control = app.state.control()?;
    let (node, is_in_cluster) = (control.node(&id)?, app.state.member.is_active());
    let (name, machine) = (node.display_name(), &node.description);
    let ((mut all, _), devices) =
        tokio::join!(containers::with_plain_ones_elsewhere(&app, FinishedJobs::Omit), gpus::devices(&app, &session));
    all.retain(|one| one.is_current() && (one.node == name || !is_in_cluster));
    let mut devices = devices.map(|listed| listed.devices).unwrap_or_default();
    devices.retain(|device| device.is_gpu() && (device.node == name || !is_in_cluster));
    let mut about = format!("{} · Hoist {}", role(&app, &node), machine.engine_version);
    if !node.status.address.is_empty() {
        about.push_str(&format!(" · {}", node.status.address));
    }
    if let Some((free, total)) = app.samples.disk(&node) {
        about.push_str(&format!(" · {} of {} disk free", bytes(free), bytes(total)));
    }

    let charts = usage_charts::of_node(&app, &node, &wish).await;
    let (tone, state) = state(&node);
    let body = render(&NodePage {
        name,
        path: format!("/nodes/{}", node.id),
        tone,
        state,
        about,
        is_in_cluster,
        is_active: node.spec.availability == Availability::Active,
        timeline: format!("/timeline?node={}", url_encode(&machine.hostname)),
        labels: labels(&session, &node),
        charts,
        gpus: if devices.is_empty() { String::new() } else { gpus::table(devices.iter()).plain() },
        containers: DataTable {
            noun: "container",
            columns: CONTAINER_COLUMNS,
            rows: all.iter().map(ContainerRow::row).collect(),
            empty: "This node has no containers.",
        }
        .show(&wish),
    });
    app.page(&session, &PageContent { title: name.to_owned(), menu: "/nodes", body, ..PageContent::default() })
}

/// `POST /nodes/{id}/{availability}`
pub async fn change(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path((id, availability)): Path<(String, String)>,
) -> PageResult {
    let done = match availability.as_str() {
        "drain" => "is being drained",
        "active" => "takes tasks again",
        _ => return Err(ApiError::not_found(format!("unknown action {availability:?}")).into()),
    };
    let node = app.state.control()?.node(&id)?;
    let (name, path) = (node.display_name(), format!("/nodes/{}", node.id));
    let words = OperationLabels {
        doing: format!("Changing node {name}"),
        done: format!("Node {name} {done}"),
        to_do: format!("change node {name}"),
    };
    let (here, peer, address) = (app.clone(), session.peer.clone(), path.clone());
    let work = async move {
        let dto::node::Node { spec, version, .. } = here.api.get(peer.clone(), &address).await?;
        let (spec, address) =
            (dto::node::NodeSpec { availability, ..spec }, format!("{address}/update?version={}", version.index));
        here.api.call(peer, Method::POST, &address, Some(&serde_json::json!(spec))).await.map(drop)
    };
    app.change(&session, words, work).await;
    redirect_to(&path)
}
