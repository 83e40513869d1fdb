//! What needs a person, the worst first.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use hoist_proto::spec::{Caller, JobState, Lifecycle, NodeState, Service, Task, TaskState};

use super::{
    containers::{self, One, times},
    services,
};
use crate::{
    app::App,
    log_lines,
    session::Session,
    table::{Button, Tone},
    text::{age, bytes, count, plain},
};

/// Tasks that failed within this time are reported together.
const LATELY: jiff::SignedDuration = jiff::SignedDuration::from_mins(15);
/// A task that waits for less than this is only starting.
const SLOW: jiff::SignedDuration = jiff::SignedDuration::from_secs(15);
/// A disk needs a person if less of it is free, in percent and in bytes: a tenth of a large disk is plenty.
const FREE: u64 = 10;
const FREE_BYTES: u64 = 5_000_000_000;
/// Problems whose last lines are shown in place, and the number of lines.
const WITH_LINES: usize = 5;
const LINES: usize = 8;
/// Reading logs must not hold up the page.
const PATIENCE: Duration = Duration::from_millis(300);

/// Something that needs a person.
#[derive(Debug, Clone, Default)]
pub struct Problem {
    pub tone: Tone,
    /// What it is about: `web`.
    pub name: String,
    pub path: String,
    /// What is wrong, in a few words: `unhealthy`.
    pub state: String,
    /// Why, as far as it is known.
    pub why: String,
    /// The page with its log.
    pub log: String,
    pub buttons: Vec<Button>,
    /// The container whose log says more, and what selects the lines of its last run.
    container: String,
    since: String,
    /// The last lines of its log.
    pub lines: Vec<String>,
}

/// Returns everything that needs a person.
pub async fn all(app: &App, session: &Session) -> Vec<Problem> {
    let services = services::all(app);
    let replaced = |(service, tasks): &(Arc<Service>, Vec<Arc<Task>>)| {
        Some((service.id.to_string(), of_replaced(app, service, tasks)?))
    };
    let failing: HashMap<String, Problem> = services.iter().filter_map(replaced).collect();
    let containers = containers::all(app).await;
    let is_alone = |one: &&One| !one.is_past && !one.is_job && !failing.contains_key(&one.service);
    let mut problems: Vec<Problem> = containers.iter().filter(is_alone).filter_map(of_container).collect();
    problems.extend(failing.into_values());
    problems.extend(of_cluster(app, &services));
    problems.extend(of_machine(app).await);
    problems.sort_by(|a, b| (a.tone, &a.name).cmp(&(b.tone, &b.name)));
    let with_log = problems.iter_mut().filter(|problem| !problem.container.is_empty()).take(WITH_LINES);
    join_all(with_log.map(|problem| add_lines(app, session, problem))).await;
    problems
}

/// Describes a service whose tasks fail and are replaced again and again. Each of them may look well while it starts.
fn of_replaced(app: &App, service: &Service, tasks: &[Arc<Task>]) -> Option<Problem> {
    let now = app.state.now();
    let lately = |task: &&Arc<Task>| {
        matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
            && task.desired > TaskState::Running
            && now.duration_since(task.status.at) < LATELY
    };
    let failed: Vec<_> = tasks.iter().filter(lately).collect();
    let first = failed.iter().map(|task| task.status.at).min()?;
    let last = failed.iter().max_by_key(|task| task.status.at)?;
    // Once is an incident that is over. A failed update says all itself.
    let is_said = services::failed_update(service).is_some();
    if failed.len() < 2 || service.spec.lifecycle != Lifecycle::Running || is_said {
        return None;
    }
    let error = last.status.error.as_deref().map(plain).unwrap_or_default();
    let (state, why) = match error.strip_prefix("unhealthy: ") {
        Some(check) => ("unhealthy", format!("health check: {check}")),
        None => ("failing", error),
    };
    let mut successors = tasks.iter().filter(|task| task.slot == last.slot && task.desired == TaskState::Running);
    let container = successors.find_map(|task| task.status.container_id.clone()).unwrap_or_default();
    let path = format!("/services/{}", service.id);
    Some(Problem {
        tone: Tone::Bad,
        name: service.spec.name.clone(),
        log: if container.is_empty() { path.clone() } else { format!("/containers/{}", short(&container)) },
        path,
        state: state.into(),
        why: format!("replaced {} in {}; {why}", times(failed.len()), age(first, now)),
        container,
        ..Problem::default()
    })
}

fn short(id: &str) -> &str {
    id.get(..12).unwrap_or(id)
}

fn of_container(one: &One) -> Option<Problem> {
    let why = one.trouble.clone()?;
    Some(Problem {
        tone: Tone::Bad,
        // Stopping helps only where something starts again and again.
        buttons: one.buttons().into_iter().filter(|button| one.restarts || button.text != "Stop").collect(),
        name: one.name.clone(),
        log: one.path.clone(),
        path: one.path.clone(),
        state: one.state.clone(),
        why,
        container: one.id.clone(),
        since: one.started.map(|since| format!("&since={}", log_lines::moment(since))).unwrap_or_default(),
        lines: Vec::new(),
    })
}

/// Adds the last lines of a container's log, on any node, as far as they can be read at once.
async fn add_lines(app: &App, session: &Session, problem: &mut Problem) {
    let what = format!("tail={LINES}{}", problem.since);
    let read = log_lines::read(app, session, &problem.container, &what);
    if let Ok(Ok(lines)) = tokio::time::timeout(PATIENCE, read).await {
        let text = |line: &log_lines::Line| line.pieces.iter().map(|piece| piece.text.as_str()).collect();
        problem.lines = lines.iter().map(text).collect();
    }
}

fn of_cluster(app: &App, services: &[(Arc<Service>, Vec<Arc<Task>>)]) -> Vec<Problem> {
    let Some(control) = app.state.member.control() else { return Vec::new() };
    let now = app.state.now();
    let mut problems = Vec::new();
    for node in control.nodes().iter().filter(|_| app.state.member.is_active()) {
        if node.status.state != NodeState::Ready && node.status.state != NodeState::Unknown {
            problems.push(Problem {
                tone: Tone::Bad,
                name: node.called().to_owned(),
                path: "/nodes".into(),
                state: "node down".into(),
                why: format!("for {}. {}", age(node.status.since, now), node.status.message).trim().to_owned(),
                ..Problem::default()
            });
        }
        for device in node.description.devices.iter().flat_map(|kind| &kind.devices).filter(|device| device.faulty) {
            problems.push(Problem {
                tone: Tone::Bad,
                name: format!("{} of {}", device.short(), node.called()),
                path: "/gpus".into(),
                state: "faulty".into(),
                why: device.set_aside.clone().unwrap_or_default(),
                ..Problem::default()
            });
        }
    }
    for (service, tasks) in services {
        if let Some((state, why)) = services::failed_update(service) {
            problems.push(Problem {
                tone: Tone::Bad,
                name: service.spec.name.clone(),
                path: format!("/services/{}", service.id),
                state: state.into(),
                why,
                ..Problem::default()
            });
            continue;
        }
        let waits = tasks.iter().find(|task| {
            task.desired == TaskState::Running
                && task.status.state <= TaskState::Pending
                && now.duration_since(task.meta.created) > SLOW
        });
        if let Some(task) = waits {
            problems.push(Problem {
                tone: Tone::Warn,
                name: containers::short_name(&task.name, task.id.as_str()).to_owned(),
                path: format!("/tasks/{}", task.id),
                state: "waiting".into(),
                why: task.status.message.to_string(),
                ..Problem::default()
            });
        }
    }
    for job in control.jobs(&Caller::default()).iter().filter(|job| job.status.state == JobState::Running) {
        if let Some(since) = job.status.idle_since {
            problems.push(Problem {
                tone: Tone::Warn,
                name: format!("job {} of {}", job.label(), job.user),
                path: format!("/jobs/{}", job.label()),
                state: "idle GPU".into(),
                why: format!("it holds GPUs but has hardly used them for {}", age(since, now)),
                ..Problem::default()
            });
        }
    }
    problems
}

async fn of_machine(app: &App) -> Vec<Problem> {
    let mut problems = Vec::new();
    let facts = app.state.facts();
    let root = &facts.data_root;
    if let Some((left, all)) = free(root)
        && left * 100 / all < FREE
        && left < FREE_BYTES
    {
        problems.push(Problem {
            tone: if left < FREE_BYTES / 3 { Tone::Bad } else { Tone::Warn },
            name: root.display().to_string(),
            path: "/disk".into(),
            state: "disk nearly full".into(),
            why: format!("{} are free", bytes(left)),
            ..Problem::default()
        });
    }
    for warning in app.state.engine.networks().warnings().await {
        let (name, path) = ("network".to_owned(), "/networks".to_owned());
        problems.push(Problem {
            tone: Tone::Warn,
            name,
            path,
            state: "warning".into(),
            why: warning,
            ..Problem::default()
        });
    }
    let newer = app.newer.newer();
    if !newer.is_empty() {
        problems.push(Problem {
            tone: Tone::Idle,
            name: count(newer.len(), "image"),
            path: "/images".into(),
            state: "newer version".into(),
            why: newer.join(", "),
            ..Problem::default()
        });
    }
    problems
}

/// Returns how much of a path's disk is free, and its size, in bytes.
pub fn free(path: &std::path::Path) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
    Some((disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize))
}
