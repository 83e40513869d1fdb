//! Problems that need attention, most severe first.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use hoist_proto::spec::{JobState, NodeState, QueueCaller, RouteSummary, Service, ServiceLifecycle, Task, TaskState};

use super::{
    containers::{self, ContainerRow, times},
    services,
};
use crate::{
    app::DashboardApp,
    log_lines,
    session::BrowserSession,
    table::{ActionButton, StatusTone},
    text::{age, bytes, count, plain},
};

/// A task that has been waiting for less than this is considered to be still starting.
const SLOW_START_THRESHOLD: jiff::SignedDuration = jiff::SignedDuration::from_secs(15);
/// A disk needs attention if its free space is below these limits, in percent and in bytes: a tenth of a large disk is
/// plenty.
const MIN_FREE_PERCENT: u64 = 10;
const MIN_FREE_BYTES: u64 = 5_000_000_000;
/// How many problems show a log excerpt inline, and how many lines each shows.
const MAX_LOG_EXCERPTS: usize = 5;
const LOG_EXCERPT_LINES: usize = 8;
/// The timeout for reading logs, so that they do not delay the page.
const LOG_READ_TIMEOUT: Duration = Duration::from_millis(300);

/// A problem that needs attention.
#[derive(Debug, Clone, Default)]
pub struct AttentionItem {
    pub tone: StatusTone,
    /// The affected object: `web`.
    pub name: String,
    pub path: String,
    /// What is wrong, in a few words: `unhealthy`.
    pub state: String,
    /// The cause, if known.
    pub why: String,
    /// The page with the affected object's log.
    pub log: String,
    pub buttons: Vec<ActionButton>,
    /// The container whose log has the details, and the query that selects the lines of its last run.
    container: String,
    since: String,
    /// The last lines of the container's log.
    pub lines: Vec<String>,
}

/// Returns all problems that need attention.
pub async fn all(app: &DashboardApp, session: &BrowserSession) -> Vec<AttentionItem> {
    let services = services::all(app);
    let replaced = |(service, tasks): &(Arc<Service>, Vec<Arc<Task>>)| {
        Some((service.id.to_string(), of_replaced(app, service, tasks)?))
    };
    let failing: HashMap<String, AttentionItem> = services.iter().filter_map(replaced).collect();
    let containers = containers::all(app).await;
    let is_alone = |one: &&ContainerRow| !one.is_past && !one.is_job && !failing.contains_key(&one.service);
    let mut problems: Vec<AttentionItem> = containers.iter().filter(is_alone).filter_map(of_container).collect();
    problems.extend(failing.into_values());
    problems.extend(of_cluster(app, &services));
    problems.extend(hoist_api::cluster_routes(&app.state).await.into_iter().filter_map(of_route));
    problems.extend(of_machine(app).await);
    problems.sort_by(|a, b| (a.tone, &a.name).cmp(&(b.tone, &b.name)));
    let with_log = problems.iter_mut().filter(|problem| !problem.container.is_empty()).take(MAX_LOG_EXCERPTS);
    join_all(with_log.map(|problem| add_lines(app, session, problem))).await;
    problems
}

/// Describes a service whose tasks repeatedly fail and are replaced. Each of them may look healthy while it starts.
fn of_replaced(app: &DashboardApp, service: &Service, tasks: &[Arc<Task>]) -> Option<AttentionItem> {
    let now = app.state.now();
    let failed = services::recent_failures(tasks, now);
    let first = failed.iter().map(|task| task.status.at).min()?;
    let last = failed.iter().max_by_key(|task| task.status.at)?;
    // A single failure is a past incident. A failed update is already reported separately.
    let is_said = services::failed_update(service).is_some();
    if failed.len() < 2 || service.spec.lifecycle != ServiceLifecycle::Running || is_said {
        return None;
    }
    let error = last.status.error.as_deref().map(plain).unwrap_or_default();
    let (state, why) = match error.strip_prefix("unhealthy: ") {
        Some(check) => ("unhealthy", format!("health check: {check}")),
        None => ("failing", error),
    };
    let container = last.status.container_id.clone().unwrap_or_default();
    let path = format!("/services/{}", service.id);
    Some(AttentionItem {
        tone: StatusTone::Bad,
        name: service.spec.name.clone(),
        log: format!("{path}/logs"),
        path,
        state: state.into(),
        why: format!("replaced {} in {}; {why}", times(failed.len()), age(first, now)),
        container,
        ..AttentionItem::default()
    })
}

fn of_container(one: &ContainerRow) -> Option<AttentionItem> {
    let why = one.trouble.clone()?;
    Some(AttentionItem {
        tone: StatusTone::Bad,
        // Stopping helps only if the container is in a restart loop.
        buttons: one.buttons().into_iter().filter(|button| one.restarts || button.text != "Stop").collect(),
        name: one.name.clone(),
        log: one.path.clone(),
        path: one.path.clone(),
        state: one.state.clone(),
        why,
        container: one.id.clone(),
        since: one.started.map(|since| format!("&since={}", log_lines::api_timestamp(since))).unwrap_or_default(),
        lines: Vec::new(),
    })
}

/// Adds the last lines of a container's log, on any node, if they can be read without delay.
async fn add_lines(app: &DashboardApp, session: &BrowserSession, problem: &mut AttentionItem) {
    let what = format!("tail={LOG_EXCERPT_LINES}{}", problem.since);
    let read = log_lines::read(app, session, &problem.container, &what);
    if let Ok(Ok(lines)) = tokio::time::timeout(LOG_READ_TIMEOUT, read).await {
        let text = |line: &log_lines::DisplayLogLine| line.pieces.iter().map(|piece| piece.text.as_str()).collect();
        problem.lines = lines.iter().map(text).collect();
    }
}

fn of_route(route: RouteSummary) -> Option<AttentionItem> {
    if route.is_stopped {
        return None;
    }

    let not_served = route.proxy_error.map(|why| ("not served", why));
    let (state, why) = not_served.or(route.certificate_error.map(|why| ("certificate", why)))?;
    Some(AttentionItem {
        tone: StatusTone::Bad,
        name: route.host + &route.path,
        path: "/routes".into(),
        state: state.into(),
        why,
        ..AttentionItem::default()
    })
}

fn of_cluster(app: &DashboardApp, services: &[(Arc<Service>, Vec<Arc<Task>>)]) -> Vec<AttentionItem> {
    let Some(control) = app.state.member.control() else { return Vec::new() };
    let now = app.state.now();
    let mut problems = Vec::new();
    for node in control.nodes().iter().filter(|_| app.state.member.is_active()) {
        if node.status.state != NodeState::Ready && node.status.state != NodeState::Unknown {
            problems.push(AttentionItem {
                tone: StatusTone::Bad,
                name: node.display_name().to_owned(),
                path: format!("/nodes/{}", node.id),
                state: "node down".into(),
                why: format!("for {}. {}", age(node.status.since, now), node.status.message).trim().to_owned(),
                ..AttentionItem::default()
            });
        }
        if let Some(fault) = &node.status.fault {
            problems.push(AttentionItem {
                tone: StatusTone::Bad,
                name: node.display_name().to_owned(),
                path: format!("/nodes/{}", node.id),
                state: "node set aside".into(),
                why: fault.reason.clone(),
                ..AttentionItem::default()
            });
        }
        for device in node.description.devices.iter().flat_map(|kind| &kind.devices).filter(|device| device.faulty) {
            problems.push(AttentionItem {
                tone: StatusTone::Bad,
                name: format!("{} of {}", device.short(), node.display_name()),
                path: "/gpus".into(),
                state: "faulty".into(),
                why: device.set_aside.clone().unwrap_or_default(),
                ..AttentionItem::default()
            });
        }
    }
    let backups = control.backup_statuses();
    for status in [backups.data, backups.drills, backups.targets].concat() {
        if let Some((state, why)) = status.problem {
            let (name, path, state) = (status.title, "/backups".into(), state.into());
            problems.push(AttentionItem { tone: StatusTone::Bad, name, path, state, why, ..AttentionItem::default() });
        }
    }
    for (service, tasks) in services {
        if let Some((state, why)) = services::failed_update(service) {
            problems.push(AttentionItem {
                tone: StatusTone::Bad,
                name: service.spec.name.clone(),
                path: format!("/services/{}", service.id),
                state: state.into(),
                why,
                ..AttentionItem::default()
            });
            continue;
        }
        let waits = tasks.iter().find(|task| {
            task.desired == TaskState::Running
                && task.status.state <= TaskState::Pending
                && now.duration_since(task.meta.created) > SLOW_START_THRESHOLD
        });
        if let Some(task) = waits {
            problems.push(AttentionItem {
                tone: StatusTone::Warn,
                name: containers::short_name(&task.name, task.id.as_str()).to_owned(),
                path: format!("/tasks/{}", task.id),
                state: "waiting".into(),
                why: task.status.error.clone().unwrap_or_else(|| task.status.message.to_string()),
                ..AttentionItem::default()
            });
        }
    }
    for job in control.jobs(&QueueCaller::default()).iter().filter(|job| job.status.state == JobState::Running) {
        if let Some(since) = job.status.idle_since {
            problems.push(AttentionItem {
                tone: StatusTone::Warn,
                name: format!("job {} of {}", job.label(), job.user),
                path: format!("/jobs/{}", job.label()),
                state: "idle GPU".into(),
                why: format!("its GPUs have been almost idle for {}", age(since, now)),
                ..AttentionItem::default()
            });
        }
    }
    problems
}

async fn of_machine(app: &DashboardApp) -> Vec<AttentionItem> {
    let mut problems = Vec::new();
    let facts = app.state.facts();
    let root = &facts.data_root;
    if let Some((left, all)) = free(root)
        && left * 100 / all < MIN_FREE_PERCENT
        && left < MIN_FREE_BYTES
    {
        problems.push(AttentionItem {
            tone: if left < MIN_FREE_BYTES / 3 { StatusTone::Bad } else { StatusTone::Warn },
            name: root.display().to_string(),
            path: "/disk".into(),
            state: "disk nearly full".into(),
            why: format!("{} are free", bytes(left)),
            ..AttentionItem::default()
        });
    }
    for warning in app.state.engine.networks().warnings().await {
        let (name, path) = ("network".to_owned(), "/networks".to_owned());
        problems.push(AttentionItem {
            tone: StatusTone::Warn,
            name,
            path,
            state: "warning".into(),
            why: warning,
            ..AttentionItem::default()
        });
    }
    let newer = app.newer.newer();
    if !newer.is_empty() {
        problems.push(AttentionItem {
            tone: StatusTone::Idle,
            name: count(newer.len(), "image"),
            path: "/images".into(),
            state: "newer version".into(),
            why: newer.join(", "),
            ..AttentionItem::default()
        });
    }
    problems
}

/// Returns the free and total space of the file system that contains a path, in bytes.
pub fn free(path: &std::path::Path) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
    Some((disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize))
}
