//! `GET /volumes`, `/networks` and `/nodes`.

use std::{collections::HashMap, sync::Arc};

use axum::{Extension, extract::State as With};
use hoist_api::dto::network::Network;
use hoist_proto::spec::{Availability, NodeState, TaskState};
use hoist_toolbox::blocking;

use super::containers::List;
use crate::{
    app::App,
    frame::{Page, Shown, render},
    session::Session,
    table::{Cell, Column, Row, Table, Tone, column},
    text::{age, bytes},
    wish::Wish,
};

const VOLUMES: &[Column] =
    &[column("State", "short"), column("Name", ""), column("Used by", ""), column("Created", "wide short")];
const NETWORKS: &[Column] = &[
    column("State", "short"),
    column("Name", ""),
    column("Containers", "wide"),
    column("Driver", "short"),
    column("Subnet", "wide"),
    column("Scope", "wider short"),
];
const NODES: &[Column] = &[
    column("State", "short"),
    column("Name", ""),
    column("Tasks", "number"),
    column("Cores", "number"),
    column("Memory", "number"),
    column("Devices", "wide"),
    column("Version", "wider"),
];

fn page(app: &App, session: &Session, title: &str, menu: &'static str, about: &str, table: String) -> Shown {
    let body = render(&List { title, about, choices: Vec::new(), table });
    app.page(session, &Page { title: title.to_owned(), menu, body, ..Page::default() })
}

pub async fn volumes(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Shown {
    let store = app.state.engine.volumes().clone();
    let volumes = blocking(move || store.list()).await;
    let containers = app.containers().await;
    let names: HashMap<&str, &str> = containers.iter().map(|one| (one.id.as_str(), one.name.as_str())).collect();
    let now = app.state.now();
    let row = |volume: &hoist_volume::Volume| {
        let users: Vec<&str> =
            volume.users.iter().map(|id| names.get(id.as_str()).copied().unwrap_or(id.as_str())).collect();
        let state = if users.is_empty() { (Tone::Idle, "unused") } else { (Tone::Good, "in use") };
        let created = Cell::number(format!("{} ago", age(volume.created, now)), -(volume.created.as_second() as f64));
        // The names of anonymous volumes are long numbers.
        let (short, below) = if volume.anonymous {
            (volume.name.get(..12).unwrap_or(&volume.name), "made for one container")
        } else {
            (volume.name.as_str(), "")
        };
        Row {
            cells: vec![
                Cell::state(state.0, state.1),
                Cell::link(short, format!("/volumes/{}", volume.name)).below(below),
                some(&users).into(),
                created,
            ],
            buttons: Vec::new(),
        }
    };
    let rows = volumes.iter().map(row).collect();
    let table = Table { noun: "volume", columns: VOLUMES, rows, empty: "There are no volumes. Compose files name them under \"volumes:\", and \"hoist volume create\" makes one." }.show(&wish);
    page(&app, &session, "Volumes", "/volumes", "", table)
}

pub async fn networks(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Shown {
    let mut networks: Vec<Network> = app.api.get(session.peer.clone(), "/networks").await?;
    networks.sort_by(|a, b| a.name.cmp(&b.name));
    let containers = app.containers().await;
    let mut users = HashMap::<&str, Vec<&str>>::new();
    for one in containers.iter() {
        one.networks.iter().for_each(|network| users.entry(network).or_default().push(&one.name));
    }
    let mut rows = Vec::new();
    for network in &networks {
        let users = users.get(network.name.as_str()).map_or(&[][..], Vec::as_slice);
        let state = match users.is_empty() {
            false => Cell::state(Tone::Good, "in use"),
            // Other nodes may use it.
            true if network.scope == "swarm" && app.state.member.is_active() => Cell::state(Tone::Idle, "not here"),
            true => Cell::state(Tone::Idle, "unused"),
        };
        let subnets: Vec<&str> = network.ipam.config.iter().map(|config| config.subnet.as_str()).collect();
        rows.push(Row {
            cells: vec![
                state,
                network.name.as_str().into(),
                some(users).into(),
                network.driver.as_str().into(),
                subnets.join(", ").into(),
                if network.scope == "swarm" { "all nodes" } else { "this machine" }.into(),
            ],
            buttons: Vec::new(),
        });
    }
    let table = Table { noun: "network", columns: NETWORKS, rows, empty: "There are no networks." }.show(&wish);
    page(&app, &session, "Networks", "/networks", "", table)
}

/// Names the first of many.
fn some(names: &[&str]) -> String {
    const MOST: usize = 5;
    match names.len().saturating_sub(MOST) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names[..MOST].join(", ")),
    }
}

pub async fn nodes(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Shown {
    let control = app.state.control()?;
    let now = app.state.now();
    let row = |node: &hoist_proto::spec::Node| {
        let (tone, state) = match (node.status.state, node.spec.availability) {
            (NodeState::Ready, Availability::Active) => (Tone::Good, "ready"),
            (NodeState::Ready, Availability::Drain) => (Tone::Idle, "drained"),
            (NodeState::Ready, Availability::Pause) => (Tone::Idle, "paused"),
            (NodeState::Unknown, _) => (Tone::Busy, "unknown"),
            (NodeState::Down | NodeState::Disconnected, _) => (Tone::Bad, "down"),
        };
        let tasks = control
            .tasks_on(&node.id)
            .iter()
            .filter(|task| task.status.displayed_state() == TaskState::Running)
            .count();
        let machine = &node.description;
        let devices: Vec<String> =
            machine.devices.iter().map(|kind| format!("{} {}", kind.devices.len(), kind.name)).collect();
        let role = if node.manager { "manager" } else { "worker" };
        Row {
            cells: vec![
                Cell::state(tone, state),
                Cell::from(node.called()).below(format!("{role}, {state} for {}", age(node.status.since, now))),
                Cell::number(tasks.to_string(), tasks as f64),
                Cell::number(format!("{}", machine.nano_cpus as f64 / 1e9), machine.nano_cpus as f64),
                Cell::number(bytes(machine.memory), machine.memory as f64),
                devices.join(", ").into(),
                machine.engine_version.as_str().into(),
            ],
            buttons: Vec::new(),
        }
    };
    let rows = control.nodes().iter().map(row).collect();
    let table = Table {
        noun: "node",
        columns: NODES,
        rows,
        empty: "This machine is alone. \"hoist swarm init\" begins a cluster.",
    }
    .show(&wish);
    page(&app, &session, "Nodes", "/nodes", "", table)
}
