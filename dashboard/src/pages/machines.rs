//! `GET /volumes`, `/networks` and `/nodes`.

use std::{collections::HashMap, sync::Arc};

use axum::{Extension, extract::State};
use hoist_api::dto::network::Network;
use hoist_api::dto::volume::VolumeList;
use hoist_engine::FinishedJobs;
use hoist_proto::spec::TaskState;
use hoist_toolbox::blocking;

use super::containers::FilteredListPage;
use crate::{
    app::DashboardApp,
    contact,
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    text::{age, bytes},
};

const VOLUME_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("Name", ""),
    column("Used by", ""),
    column("Created", "wide short"),
    column("Node", "short"),
];
const NETWORK_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("Name", ""),
    column("Containers", "wide"),
    column("Driver", "short"),
    column("Subnet", "wide"),
    column("Scope", "wider short"),
];
const NODE_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("Name", ""),
    column("Role", "short"),
    column("Labels", "wide"),
    column("Tasks", "number"),
    column("CPU", "number"),
    column("Memory", "wide number"),
    column("Disk free", "wider number"),
    column("Devices", "wide"),
    column("Version", "wider"),
];

pub(super) fn page(
    app: &DashboardApp,
    session: &BrowserSession,
    title: &str,
    menu: &'static str,
    about: &str,
    table: String,
) -> PageResult {
    let body = render(&FilteredListPage { title, about, choices: Vec::new(), table });
    app.page(session, &PageContent { title: title.to_owned(), menu, body, ..PageContent::default() })
}

pub async fn volumes(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    let store = app.state.engine.volumes().clone();
    let volumes = blocking(move || store.list()).await;
    let containers = app.containers(FinishedJobs::Include).await;
    let names: HashMap<&str, &str> = containers.iter().map(|one| (one.id.as_str(), one.name.as_str())).collect();
    let now = app.state.now();
    let own = app.own_name_in_cluster();
    let row = |volume: &hoist_volume::Volume| {
        let users: Vec<&str> =
            volume.users.iter().map(|id| names.get(id.as_str()).copied().unwrap_or(id.as_str())).collect();
        let state = if users.is_empty() { (StatusTone::Idle, "unused") } else { (StatusTone::Good, "in use") };
        let created = TableCell::ago(volume.created, now);
        // The names of anonymous volumes are long numbers.
        let (short, below) = if volume.anonymous {
            (volume.name.get(..12).unwrap_or(&volume.name), "anonymous volume")
        } else {
            (volume.name.as_str(), "")
        };
        TableRow {
            cells: vec![
                TableCell::state(state.0, state.1),
                TableCell::link(
                    short,
                    if session.may_act() { format!("/volumes/{}", volume.name) } else { String::new() },
                )
                .below(below),
                some(&users).into(),
                created,
                own.as_str().into(),
            ],
            buttons: Vec::new(),
        }
    };
    let mut rows: Vec<TableRow> = volumes.iter().map(row).collect();
    let others = app.ask_other_nodes::<VolumeList>("/volumes").await;
    for (node, list) in &others.answers {
        rows.extend(list.volumes.iter().map(|volume| {
            let created = volume.created_at.parse().map_or_else(|_| TableCell::default(), |at| TableCell::ago(at, now));
            let cells = vec![
                TableCell::state(StatusTone::Idle, "elsewhere"),
                volume.name.as_str().into(),
                TableCell::default(),
                created,
                node.as_str().into(),
            ];
            TableRow { cells, buttons: Vec::new() }
        }));
    }
    let table = DataTable { noun: "volume", columns: VOLUME_COLUMNS, rows, empty: "There are no volumes. Compose files declare them under \"volumes:\", and \"hoist volume create\" creates one." }.show(&wish);
    page(&app, &session, "Volumes", "/volumes", &others.note, table)
}

pub async fn networks(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    let mut networks: Vec<Network> = app.api.get(session.peer.clone(), "/networks").await?;
    networks.sort_by(|a, b| a.name.cmp(&b.name));
    let containers = app.containers(FinishedJobs::Omit).await;
    let mut users = HashMap::<&str, Vec<&str>>::new();
    for one in containers.iter() {
        one.networks.iter().for_each(|network| users.entry(network).or_default().push(&one.name));
    }
    let mut rows = Vec::new();
    for network in &networks {
        let users = users.get(network.name.as_str()).map_or(&[][..], Vec::as_slice);
        let state = match users.is_empty() {
            false => TableCell::state(StatusTone::Good, "in use"),
            // Containers on other nodes may use a swarm network.
            true if network.scope == "swarm" && app.state.member.is_active() => {
                TableCell::state(StatusTone::Idle, "not here")
            }
            true => TableCell::state(StatusTone::Idle, "unused"),
        };
        let subnets: Vec<&str> = network.ipam.config.iter().map(|config| config.subnet.as_str()).collect();
        rows.push(TableRow {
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
    let table =
        DataTable { noun: "network", columns: NETWORK_COLUMNS, rows, empty: "There are no networks." }.show(&wish);
    page(&app, &session, "Networks", "/networks", "", table)
}

/// Lists the first few names of a long list.
fn some(names: &[&str]) -> String {
    const MAX_LISTED_NAMES: usize = 5;
    match names.len().saturating_sub(MAX_LISTED_NAMES) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names[..MAX_LISTED_NAMES].join(", ")),
    }
}

pub async fn nodes(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    let control = app.state.control()?;
    let now = app.state.now();
    let row = |node: &hoist_proto::spec::Node| {
        let (tone, state) = super::node::state(node);
        let tasks = control
            .tasks_on(&node.id)
            .iter()
            .filter(|task| task.status.displayed_state() == TaskState::Running)
            .count();
        let machine = &node.description;
        let devices: Vec<String> =
            machine.devices.iter().map(|kind| format!("{} {}", kind.devices.len(), kind.name)).collect();
        let is_known = contact::knows(&node.id);
        let disk = app.samples.disk(node);
        let cores = machine.nano_cpus as f64 / 1e9;
        let [cpu, memory] = match app.samples.load(node).filter(|_| is_known) {
            None => ["unknown".into(), "unknown".into()],
            Some(used) => [
                TableCell::number(
                    format!("{:.0} % of {cores}", f64::from(used.cpu) / cores.max(1.0) * 100.0),
                    f64::from(used.cpu),
                ),
                TableCell::number(format!("{} of {}", bytes(used.memory), bytes(machine.memory)), used.memory as f64),
            ],
        };
        let since = if matches!(state, "ready" | "down") {
            format!("for {}", age(node.status.since, now))
        } else {
            String::new()
        };

        TableRow {
            cells: vec![
                TableCell::state(tone, state).below(since),
                TableCell::link(node.display_name(), format!("/nodes/{}", node.id)).below(&node.status.address),
                super::node::role(&app, node).into(),
                super::node::labels(&session, node).into(),
                if is_known { TableCell::number(tasks.to_string(), tasks as f64) } else { "unknown".into() },
                cpu,
                memory,
                disk.map_or_else(TableCell::default, |(free, _)| TableCell::number(bytes(free), free as f64)),
                devices.join(", ").into(),
                machine.engine_version.as_str().into(),
            ],
            buttons: Vec::new(),
        }
    };
    let mut nodes = control.nodes();
    nodes.sort_by(|a, b| a.display_name().cmp(b.display_name()));
    let rows = nodes.iter().map(row).collect();
    let table = DataTable {
        noun: "node",
        columns: NODE_COLUMNS,
        rows,
        empty: "This machine is not in a cluster. Create one with \"hoist swarm init\".",
    }
    .show(&wish);
    page(&app, &session, "Nodes", "/nodes", "", table)
}
