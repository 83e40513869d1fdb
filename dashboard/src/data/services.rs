//! Services of the cluster, which on a single machine are those of compose projects.

use std::collections::HashSet;
use std::sync::Arc;

use hoist_api::service_status;
use hoist_proto::clock::Timestamp;
use hoist_proto::id::NodeId;
use hoist_proto::spec::{Service, ServiceLifecycle, Task, TaskState, UpdateState};

use super::containers::{image, task_state};
use crate::{
    access::{only_views, visible_error},
    app::DashboardApp,
    contact::{self, confirmed},
    table::{StatusTone, TableCell, TableColumn, TableRow, column},
    text,
};

/// The columns of [`row`].
pub const SERVICE_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("Name", ""),
    column("Project", "wide short"),
    column("Running", "number"),
    column("Image", "wide short"),
    column("Ports", "wider"),
];

/// Indices into [`SERVICE_COLUMNS`].
pub const NAME_COLUMN: usize = 1;
pub const PROJECT_COLUMN: usize = 2;

const RECENT_FAILURE_WINDOW: jiff::SignedDuration = jiff::SignedDuration::from_mins(15);

/// Returns all services but those that jobs run in.
pub fn all(app: &DashboardApp) -> Vec<(Arc<Service>, Vec<Arc<Task>>)> {
    let Some(control) = app.state.member.control() else { return Vec::new() };
    let is_job = |service: &Service| service.spec.task.container.labels.contains_key(hoist_proto::label::JOB);
    let services = control.services().into_iter().filter(|service| !is_job(service));
    let mut all: Vec<_> = services
        .map(|service| {
            let tasks = control.tasks_of(&service.id);
            (service, tasks)
        })
        .collect();
    all.sort_by(|(a, _), (b, _)| a.spec.name.cmp(&b.spec.name));
    all
}

/// Returns the tasks that have failed lately, and were replaced.
pub fn recent_failures(tasks: &[Arc<Task>], now: Timestamp) -> Vec<&Arc<Task>> {
    let lately = |task: &&Arc<Task>| {
        matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
            && task.desired > TaskState::Running
            && now.duration_since(task.status.at) < RECENT_FAILURE_WINDOW
    };
    tasks.iter().filter(lately).collect()
}

/// Returns the ids of the services whose tasks fail again and again.
pub fn failing(tasks: &[Arc<Task>], now: Timestamp) -> HashSet<&str> {
    let mut seen = HashSet::new();
    recent_failures(tasks, now)
        .into_iter()
        .map(|task| task.service.as_str())
        .filter(|service| !seen.insert(*service))
        .collect()
}

/// Returns a short state and the reason if the service's update has failed.
pub fn failed_update(service: &Service) -> Option<(&'static str, String)> {
    let update = service.update.as_ref()?;
    let word = match update.state {
        UpdateState::Paused => "update failed",
        UpdateState::RollbackPaused => "rollback failed",
        _ => return None,
    };
    Some((word, update.message.clone()))
}

/// Returns the nodes of the tasks that should run.
pub fn nodes(tasks: &[Arc<Task>]) -> impl Iterator<Item = &NodeId> {
    tasks.iter().filter(|task| task.desired <= TaskState::Running).flat_map(|task| &task.node)
}

/// Returns a service's short state, and an explanation if it needs attention.
pub fn state(service: &Service, tasks: &[Arc<Task>], now: Timestamp) -> (StatusTone, String, String) {
    let (tone, word, why) = recorded_state(service, tasks, now);
    let (tone, word) = confirmed(nodes(tasks), (tone, word));
    (tone, word, visible_error(&why))
}

fn recorded_state(service: &Service, tasks: &[Arc<Task>], now: Timestamp) -> (StatusTone, String, String) {
    // The message of an update quotes the errors of its tasks.
    let of_update = |message: &str| if only_views() { String::new() } else { message.to_owned() };
    if let Some((word, why)) = failed_update(service) {
        return (StatusTone::Bad, word.into(), of_update(&why));
    }
    let plain = |tone, word: &str| (tone, word.to_owned(), String::new());
    match service.update.as_ref().map(|update| (update.state, &update.message)) {
        Some((UpdateState::Updating, why)) => return (StatusTone::Busy, "updating".into(), of_update(why)),
        Some((UpdateState::RollbackStarted, why)) => return (StatusTone::Busy, "rolling back".into(), of_update(why)),
        _ => {}
    }
    match service.spec.lifecycle {
        ServiceLifecycle::Stopped => return plain(StatusTone::Idle, "stopped"),
        ServiceLifecycle::Created => return plain(StatusTone::Idle, "created"),
        ServiceLifecycle::Removed => return plain(StatusTone::Busy, "removing"),
        ServiceLifecycle::Running if service.spec.is_asleep() => return plain(StatusTone::Idle, "asleep"),
        ServiceLifecycle::Running => {}
    }
    let current = || tasks.iter().filter(|task| task.desired <= TaskState::Running);
    if let Some((task, state)) = current().find_map(|task| match task_state(task) {
        (StatusTone::Bad, state) => Some((task, state)),
        _ => None,
    }) {
        let why = task.status.error.as_deref().filter(|error| *error != state).map(text::plain);
        return (StatusTone::Bad, state, why.unwrap_or_default());
    }
    let status = service_status(service, tasks);
    if status.running_tasks < status.desired_tasks {
        let failed = recent_failures(tasks, now);
        if let Some(last) = failed.iter().max_by_key(|task| task.status.at).filter(|_| failed.len() > 1) {
            return (StatusTone::Bad, "failing".into(), last.status.error.clone().unwrap_or_default());
        }
        let waits = current().find(|task| task.status.state < TaskState::Running);
        return (
            StatusTone::Warn,
            "incomplete".into(),
            waits
                .map(|task| task.status.error.clone().unwrap_or_else(|| task.status.message.to_string()))
                .unwrap_or_default(),
        );
    }
    match service.spec.mode.is_job() && status.running_tasks == 0 {
        true => plain(StatusTone::Idle, "complete"),
        false => plain(StatusTone::Good, "running"),
    }
}

pub fn row(service: &Service, tasks: &[Arc<Task>], now: Timestamp) -> TableRow {
    let (tone, word, why) = state(service, tasks, now);
    let status = service_status(service, tasks);
    let is_known = contact::is_current() && word != "unknown";
    let running = if is_known { status.running_tasks.to_string() } else { "?".to_owned() };
    let origin = service.spec.compose.as_ref();
    let mesh =
        service.mesh.iter().flat_map(|mesh| &mesh.ports).map(|port| format!("{}→{}", port.published, port.target));
    let mut ports: Vec<String> = mesh.collect();
    for port in tasks.iter().flat_map(|task| &task.status.ports) {
        let text = format!("{}→{}", port.host_port, port.container_port);
        if !ports.contains(&text) {
            ports.push(text);
        }
    }
    TableRow {
        cells: vec![
            TableCell::state(tone, word),
            TableCell::link(&service.spec.name, format!("/services/{}", service.id)).below(why),
            origin.map_or_else(TableCell::default, |origin| {
                TableCell::link(&origin.project, format!("/projects/{}", origin.project))
            }),
            TableCell::number(
                format!("{running} of {}", status.desired_tasks),
                status.running_tasks as f64 - status.desired_tasks as f64,
            ),
            image(&service.spec.task.container.image),
            ports.join(", ").into(),
        ],
        buttons: Vec::new(),
    }
}
