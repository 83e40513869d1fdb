//! All containers: this machine's own, and those of the cluster's tasks on other nodes.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use hoist_api::access::project_of_container;
use hoist_api::dto::container::ContainerListEntry;
use hoist_api::translate::inspect;
use hoist_engine::{Container, ContainerRunState, ContainerStatus, FinishedJobs, HealthStatus};
use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    label,
    spec::{HealthState, ProjectRole, Protocol, Task, TaskState},
};

use crate::{
    access::{self, visible_error},
    app::DashboardApp,
    contact::confirmed,
    samples::UsageSample,
    table::{ActionButton, StatusTone, TableCell, TableColumn, TableRow, column},
    text::{age, bytes, plain},
};

/// A container, or a task that has none yet.
#[derive(Debug, Clone, Default)]
pub struct ContainerRow {
    pub name: String,
    /// The path of the container's page.
    pub path: String,
    pub tone: StatusTone,
    /// `running`, `exited (1)`.
    pub state: String,
    /// `Up 3 minutes`, or what a task waits for.
    pub detail: String,
    pub image: String,
    /// The compose project.
    pub project: String,
    /// The task's id, if it belongs to a service.
    pub task: String,
    pub node: String,
    pub ports: String,
    pub used: Option<UsageSample>,
    pub is_up: bool,
    /// Whether the container is waiting for its next restart; stopping it ends the restarts.
    pub restarts: bool,
    /// Whether the container exists, so that it can be started and stopped.
    pub is_made: bool,
    /// Whether its node or the leader does not answer, so that no action would reach it.
    pub is_unknown: bool,
    /// Whether the container belongs to a job. Jobs are cancelled and requeued as a whole.
    pub is_job: bool,
    /// The IDs of the container (if it exists), of its image and of its service.
    pub id: String,
    pub image_id: String,
    pub service: String,
    /// The names of the container's networks on this machine.
    pub networks: Vec<String>,
    /// When the container was last started, if it is on this machine.
    pub started: Option<Timestamp>,
    /// Whether the container has been replaced and is only kept for its log.
    pub is_past: bool,
    /// The reason why the container needs attention, if any.
    pub trouble: Option<String>,
}

/// The columns of [`ContainerRow::row`].
pub const CONTAINER_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("Name", ""),
    column("Project", "wide short"),
    column("CPU", "wide number"),
    column("Memory", "wide number"),
    column("Image", "wider short"),
    column("Ports", "wider"),
    column("Node", "wider short"),
];

/// A container that exited longer ago than this no longer counts as recent.
const RECENT_EXIT_WINDOW: jiff::SignedDuration = jiff::SignedDuration::from_hours(24);
/// Names of images up to this length are shown in one line.
const MAX_INLINE_IMAGE_NAME: usize = 28;

/// Lists the containers with the filter `{"is-task":["false"]}`, so that a node does not read those of finished jobs.
const PLAIN_CONTAINERS_PATH: &str = "/containers/json?all=1&filters=%7B%22is-task%22%3A%5B%22false%22%5D%7D";

/// The index of the project column in [`CONTAINER_COLUMNS`].
pub const PROJECT_COLUMN: usize = 2;

impl ContainerRow {
    /// Returns whether the container is only kept for the log of a job that has ended.
    pub fn is_finished_job(&self) -> bool {
        self.is_job && self.is_made && !self.is_up && matches!(self.tone, StatusTone::Idle | StatusTone::Bad)
    }

    /// Returns whether lists and counts include the container by default.
    pub fn is_current(&self) -> bool {
        !self.is_past && !self.is_finished_job()
    }

    pub fn row(&self) -> TableRow {
        let cpu = self.used.map_or_else(TableCell::default, |used| {
            TableCell::number(format!("{:.1} %", used.cpu * 100.0), f64::from(used.cpu))
        });
        let memory =
            self.used.map_or_else(TableCell::default, |used| TableCell::number(bytes(used.memory), used.memory as f64));
        let project = match self.project.as_str() {
            "" => TableCell::default(),
            project => TableCell::link(project, format!("/projects/{project}")),
        };
        TableRow {
            cells: vec![
                TableCell::state(self.tone, &self.state),
                TableCell::link(&self.name, &self.path).below(&self.detail),
                project,
                cpu,
                memory,
                image(&self.image),
                self.ports.as_str().into(),
                self.node.as_str().into(),
            ],
            buttons: self.buttons(),
        }
    }

    /// Returns the buttons for the usual next action.
    pub fn buttons(&self) -> Vec<ActionButton> {
        let button = |text, verb| ActionButton { text, to: self.name.clone(), path: format!("{}/{verb}", self.path) };
        match (self.is_made && !self.is_job && !self.is_unknown, self.is_up || self.restarts) {
            (false, _) => Vec::new(),
            // Its service would replace it at once.
            (true, true) if !self.task.is_empty() && self.project.is_empty() => vec![button("Restart", "restart")],
            (true, true) => vec![button("Restart", "restart"), button("Stop", "stop")],
            (true, false) => vec![button("Start", "start")],
        }
    }
}

/// Returns the cell with an image's name. The registry and path go on a second line, because the last component
/// identifies the image.
pub fn image(name: &str) -> TableCell {
    match name.rsplit_once('/') {
        Some((place, last)) if name.len() > MAX_INLINE_IMAGE_NAME => TableCell::from(last).below(place),
        _ => name.into(),
    }
}

/// Returns all containers that the user may view, by name.
pub async fn all(app: &DashboardApp, jobs: FinishedJobs) -> Vec<ContainerRow> {
    let containers = app.containers(jobs).await;
    let now = app.state.now();
    let used = app.samples.containers();
    let own = own_node(app);
    let control = app.state.member.control();
    let mut tasks = control.as_ref().map(|control| control.tasks()).unwrap_or_default();
    if let Some(control) = control.filter(|_| jobs == FinishedJobs::Include) {
        let own = own.as_ref().map(|(id, _)| id.clone());
        let elsewhere = hoist_toolbox::blocking(move || control.archived_tasks(|task| task.node != own));
        tasks.extend(elsewhere.await.into_iter().flatten());
    }
    let replaced = replaced(&tasks);
    let mut all: Vec<ContainerRow> = containers
        .iter()
        .map(|one| ContainerRow {
            used: used.get(&one.id).copied(),
            node: own.as_ref().map(|(_, name)| name.clone()).unwrap_or_default(),
            is_past: !one.is_up && !one.is_job && replaced.contains(one.task.as_str()),
            ..one.clone()
        })
        .collect();
    let known: HashSet<&str> = containers.iter().map(|one| one.id.as_str()).collect();
    if !tasks.is_empty() {
        let names = node_names(app);
        let is_shown = |task: &Task| match &task.status.container_id {
            // A container that no longer exists on this machine was removed.
            Some(id) => {
                !known.contains(id.as_str())
                    && task.node.as_ref() != own.as_ref().map(|(id, _)| id)
                    && own.is_some()
                    && task.status.state < TaskState::Remove
            }
            None => task.desired <= TaskState::Running && task.status.state < TaskState::Complete,
        };
        all.extend(tasks.iter().filter(|task| is_shown(task)).map(|task| ContainerRow {
            is_past: replaced.contains(task.id.as_str()) && task.status.state > TaskState::Running,
            used: task.status.container_id.as_ref().and_then(|id| used.get(id).copied()),
            ..remote_task_row(task, &names, now)
        }));
    }
    let failing = super::services::failing(&tasks, now);
    for one in all
        .iter_mut()
        .filter(|one| one.tone == StatusTone::Busy && !one.is_up && failing.contains(one.service.as_str()))
    {
        (one.tone, one.state) = (StatusTone::Bad, "failing".into());
    }
    all.sort_by(|a, b| a.name.cmp(&b.name));
    if access::is_member() { of_member(app, all).await } else { all }
}

async fn of_member(app: &DashboardApp, all: Vec<ContainerRow>) -> Vec<ContainerRow> {
    let mut shown = Vec::new();
    for one in all.into_iter().filter(|one| !one.is_job && access::may(ProjectRole::View, &one.project)) {
        // A container that an admin has started by hand has the project's label too, if its image was built for that.
        if !one.task.is_empty() || project_of_container(&app.state, &one.id).await.is_some() {
            shown.push(one);
        }
    }
    shown
}

/// Like [`all`], with the containers on other nodes that belong to no service. These have no page here.
pub async fn with_plain_ones_elsewhere(app: &DashboardApp, jobs: FinishedJobs) -> (Vec<ContainerRow>, String) {
    let (mut all, others) =
        tokio::join!(all(app, jobs), app.ask_other_nodes::<Vec<ContainerListEntry>>(PLAIN_CONTAINERS_PATH));
    let used = app.samples.containers();
    for (node, listed) in others.answers {
        all.extend(listed.into_iter().filter(|one| !one.labels.contains_key(label::TASK)).map(|one| ContainerRow {
            name: one.names.first().map_or("", |name| name.trim_start_matches('/')).to_owned(),
            tone: if one.is_running() { StatusTone::Good } else { StatusTone::Idle },
            is_up: one.is_running(),
            used: used.get(&one.id).copied(),
            node: node.clone(),
            state: one.state,
            detail: one.status,
            image: one.image,
            ..ContainerRow::default()
        }));
    }
    all.sort_by(|a, b| a.name.cmp(&b.name));
    (all, others.note)
}

/// Returns the IDs of tasks that a later task has replaced. Tasks that were only stopped are not included.
fn replaced(tasks: &[Arc<Task>]) -> HashSet<&str> {
    // Global services have a task on each node instead of numbered ones.
    let place = |task: &Task| (task.service.to_string(), task.slot, task.node.clone().filter(|_| task.slot == 0));
    let mut last = HashMap::new();
    for task in tasks {
        let last = last.entry(place(task)).or_insert(task.meta.created);
        *last = task.meta.created.max(*last);
    }
    let is_replaced = |task: &&Arc<Task>| {
        task.desired > TaskState::Running && last.get(&place(task)).is_some_and(|last| task.meta.created < *last)
    };
    tasks.iter().filter(is_replaced).map(|task| task.id.as_str()).collect()
}

/// Returns this node's id and name if it is part of a cluster.
fn own_node(app: &DashboardApp) -> Option<(NodeId, String)> {
    let id = app.state.member.node().filter(|_| app.state.member.is_active())?;
    let name =
        app.state.member.control().and_then(|control| Some(control.node(id.as_str()).ok()?.display_name().to_owned()));
    Some((id, name.unwrap_or_else(|| app.state.facts().host_name.clone())))
}

/// Returns the names of the cluster's nodes; none if this machine is not in a cluster.
pub fn node_names(app: &DashboardApp) -> BTreeMap<NodeId, String> {
    let control = app.state.member.control().filter(|_| app.state.member.is_active());
    let nodes = control.map(|control| control.nodes()).unwrap_or_default();
    nodes.into_iter().map(|node| (node.id.clone(), node.display_name().to_owned())).collect()
}

/// Describes a container of this machine.
pub fn local_row(container: &Container, now: Timestamp) -> ContainerRow {
    let (tone, state) = state(&container.state);
    let label = |name: &str| container.effective.labels.get(name).cloned().unwrap_or_default();
    let port = |port: (u16, u16, &str)| match port {
        (host, inner, "tcp") => format!("{host}→{inner}"),
        (host, inner, protocol) => format!("{host}→{inner}/{protocol}"),
    };
    let ports =
        container.ports.iter().map(|one| port((one.host_port, one.container_port, one.protocol.to_string().as_str())));
    let task = label(label::TASK);
    let state_now = &container.state;
    let detail = match (state_now.status, state_now.started_at, state_now.finished_at) {
        (ContainerStatus::Running, Some(since), _) => format!("Up {}", age(since, now)),
        (ContainerStatus::Paused, Some(since), _) => format!("Started {} ago", age(since, now)),
        (ContainerStatus::Exited, _, Some(ended)) => format!("{} ago", age(ended, now)),
        _ => inspect::status(state_now, now),
    };
    ContainerRow {
        name: short_name(&container.name, &task).to_owned(),
        path: format!("/containers/{}", container.id.short()),
        tone,
        state,
        detail,
        image: container.spec.image.clone(),
        project: label(label::PROJECT),
        task,
        ports: joined(ports),
        is_up: container.state.status.is_up(),
        restarts: container.state.status == ContainerStatus::Restarting,
        is_made: true,
        is_job: container.effective.labels.contains_key(label::JOB),
        id: container.id.to_string(),
        image_id: container.image_id.clone(),
        service: label(label::TASK_SERVICE),
        networks: container.endpoints.iter().map(|end| end.network_name.clone()).collect(),
        started: state_now.started_at,
        trouble: trouble(state_now, now).filter(|_| tone == StatusTone::Bad),
        ..ContainerRow::default()
    }
}

/// Returns why a local container needs attention, unless the problem is old.
fn trouble(state: &ContainerRunState, now: Timestamp) -> Option<String> {
    let is_recent = state.finished_at.is_none_or(|ended| now.duration_since(ended) < RECENT_EXIT_WINDOW);
    if !state.status.is_up() && state.status != ContainerStatus::Restarting && !is_recent {
        return None;
    }
    let check = state.health.as_ref().filter(|health| health.status == HealthStatus::Unhealthy);
    Some(match check.and_then(|health| health.log.last()) {
        Some(check) => format!("health check: {}", first_line(&check.output, "failed without a message")),
        None if !state.error.is_empty() => plain(&state.error),
        None if state.status == ContainerStatus::Restarting => {
            format!("restarted {}", times(state.restart_count as usize))
        }
        None => state.finished_at.map(|ended| format!("{} ago", age(ended, now))).unwrap_or_default(),
    })
}

pub fn times(number: usize) -> String {
    if number == 1 { "once".into() } else { format!("{number} times") }
}

fn first_line(text: &str, otherwise: &str) -> String {
    let line = text.lines().find(|line| !line.trim().is_empty());
    line.map_or_else(|| otherwise.to_owned(), plain)
}

/// Returns the name of a task's container without the id of the task: `web.1`.
pub fn short_name<'a>(name: &'a str, task: &str) -> &'a str {
    name.strip_suffix(task).and_then(|name| name.strip_suffix('.')).filter(|_| !task.is_empty()).unwrap_or(name)
}

/// Joins strings without duplicates, which occur when a port is published for both IPv4 and IPv6.
fn joined(texts: impl Iterator<Item = String>) -> String {
    let mut all: Vec<String> = Vec::new();
    for text in texts {
        if !all.contains(&text) {
            all.push(text);
        }
    }
    all.join(", ")
}

/// Returns a container's state in a few words.
pub fn state(state: &ContainerRunState) -> (StatusTone, String) {
    let code = state.exit_code.unwrap_or(0);
    let health = state.health.as_ref().map(|health| health.status);
    match state.status {
        ContainerStatus::Running => match health {
            Some(HealthStatus::Unhealthy) => (StatusTone::Bad, "unhealthy".into()),
            Some(HealthStatus::Starting) => (StatusTone::Busy, "starting".into()),
            _ => (StatusTone::Good, "running".into()),
        },
        ContainerStatus::Paused => (StatusTone::Warn, "paused".into()),
        ContainerStatus::Restarting => (StatusTone::Bad, format!("restarting ({code})")),
        ContainerStatus::Removing => (StatusTone::Busy, "removing".into()),
        ContainerStatus::Dead => (StatusTone::Bad, "dead".into()),
        ContainerStatus::Created if !state.error.is_empty() => (StatusTone::Bad, "cannot start".into()),
        ContainerStatus::Created => (StatusTone::Idle, "created".into()),
        ContainerStatus::Exited if state.oom_killed => (StatusTone::Bad, "out of memory".into()),
        ContainerStatus::Exited if code == 0 || state.stopped_by_hand => (StatusTone::Idle, "stopped".into()),
        ContainerStatus::Exited => (StatusTone::Bad, format!("exited ({code})")),
    }
}

/// Returns a task's state in a few words.
pub fn task_state(task: &Task) -> (StatusTone, String) {
    confirmed(&task.node, recorded_task_state(task))
}

fn recorded_task_state(task: &Task) -> (StatusTone, String) {
    let status = &task.status;
    match (status.state, status.health) {
        // The container has exited and is about to be restarted.
        (TaskState::Running, _) if status.exit_code.is_some() => {
            (StatusTone::Bad, format!("restarting ({})", status.exit_code.unwrap_or(0)))
        }
        (TaskState::Running, HealthState::Unhealthy) => (StatusTone::Bad, "unhealthy".into()),
        (TaskState::Running, HealthState::Starting) => (StatusTone::Busy, "starting".into()),
        (TaskState::Running, _) => (StatusTone::Good, "running".into()),
        (TaskState::New | TaskState::Pending, _) => (StatusTone::Warn, "waiting".into()),
        (state, _) if state < TaskState::Running => (StatusTone::Busy, state.to_string()),
        (TaskState::Complete | TaskState::Shutdown, _) => (StatusTone::Idle, "stopped".into()),
        (TaskState::Failed, _) => {
            (StatusTone::Bad, status.exit_code.map_or_else(|| "failed".into(), |code| format!("exited ({code})")))
        }
        (TaskState::Rejected | TaskState::Orphaned, _) => (StatusTone::Bad, status.state.to_string()),
        (state, _) => (StatusTone::Idle, state.to_string()),
    }
}

/// Describes a task whose container is on another node, or does not exist yet.
pub fn remote_task_row(task: &Task, nodes: &BTreeMap<NodeId, String>, now: Timestamp) -> ContainerRow {
    let (tone, state) = task_state(task);
    let is_unknown = tone != recorded_task_state(task).0;
    let container = task.status.container_id.as_deref();
    let project = task.project.as_deref().unwrap_or_default();
    let port = |port: &hoist_proto::spec::PublishedPort| match port.protocol {
        Protocol::Tcp => format!("{}→{}", port.host_port, port.container_port),
        other => format!("{}→{}/{other}", port.host_port, port.container_port),
    };
    let restarts = task.status.state == TaskState::Running && task.status.exit_code.is_some();
    let node = task.node.as_ref().and_then(|node| nodes.get(node)).cloned().unwrap_or_default();
    let ended = || format!("{} ago", age(task.status.at, now));
    let detail = match (&task.status.error, task.status.running_since) {
        _ if is_unknown => format!("last reported as {}", task.status.state),
        _ if restarts => format!("restarted {}", times(task.status.restart_count as usize)),
        // The state already shows this error.
        (Some(error), _) if *error == state => ended(),
        (Some(error), _) => plain(&visible_error(error)),
        (None, Some(since)) if task.status.state == TaskState::Running => format!("Up {}", age(since, now)),
        _ if tone == StatusTone::Bad => ended(),
        _ => task.status.message.to_string(),
    };
    let is_recent = task.status.state <= TaskState::Running || now.duration_since(task.status.at) < RECENT_EXIT_WINDOW;
    let place = if node.is_empty() { String::new() } else { format!(", on {node}") };
    ContainerRow {
        name: short_name(&task.name, task.id.as_str()).to_owned(),
        path: match container {
            Some(id) => format!("/containers/{}", &id[..id.len().min(12)]),
            None if access::is_member() => format!("/services/{}", task.service),
            None => format!("/tasks/{}", task.id),
        },
        tone,
        state,
        trouble: (tone == StatusTone::Bad && is_recent).then(|| format!("{detail}{place}")),
        detail,
        image: task.spec.container.image.clone(),
        project: project.to_owned(),
        task: task.id.to_string(),
        node,
        ports: joined(task.status.ports.iter().map(port)),
        is_up: task.status.state == TaskState::Running && !restarts && !is_unknown,
        restarts,
        id: container.unwrap_or_default().to_owned(),
        service: task.service.to_string(),
        is_made: container.is_some(),
        is_unknown,
        is_job: task.spec.container.labels.contains_key(label::JOB),
        ..ContainerRow::default()
    }
}

#[cfg(test)]
mod tests;
