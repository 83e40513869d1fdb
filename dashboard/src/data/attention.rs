//! Presents the problems of [`hoist_api::problems`] with links, buttons and the last lines of logs.

use std::{collections::HashMap, time::Duration};

use futures_util::future::join_all;
use hoist_api::dto::problem::Problem;
use hoist_timeline::Severity;

use super::{
    containers::{ContainerRow, times},
    services,
};
use crate::{
    api::url_encode,
    app::DashboardApp,
    log_lines,
    session::BrowserSession,
    table::{ActionButton, StatusTone},
    text::{age, count, plain},
};

/// How many problems show a log excerpt inline, and how many lines each shows.
const MAX_LOG_EXCERPTS: usize = 5;
const LOG_EXCERPT_LINES: usize = 8;
/// The timeout for reading logs, so that they do not delay the page.
const LOG_READ_TIMEOUT: Duration = Duration::from_millis(300);

/// A problem that needs attention.
#[derive(Debug, Clone, Default)]
pub struct AttentionItem {
    pub tone: StatusTone,
    /// The affected object: `service web`.
    pub name: String,
    /// Empty if it has no page here.
    pub path: String,
    /// What is wrong, in a few words: `is unhealthy`.
    pub state: String,
    /// The cause, if known.
    pub why: String,
    /// Where and how often it has happened.
    pub circumstances: String,
    /// The page with the affected object's log.
    pub log: String,
    pub buttons: Vec<ActionButton>,
    /// The container whose log has the details, and the query that selects the lines of its last run.
    container: String,
    since: String,
    /// The last lines of the container's log.
    pub lines: Vec<String>,
}

/// Returns an item for each problem, in the same order.
pub async fn present(
    app: &DashboardApp,
    session: &BrowserSession,
    problems: &[Problem],
    containers: &[ContainerRow],
) -> Vec<AttentionItem> {
    let by_id: HashMap<&str, &ContainerRow> = containers.iter().map(|one| (one.id.as_str(), one)).collect();
    let row_of = |problem: &Problem| by_id.get(problem.container.as_deref()?).copied();
    let mut items: Vec<AttentionItem> = problems.iter().map(|problem| item(app, problem, row_of(problem))).collect();

    let with_log = items.iter_mut().filter(|item| !item.container.is_empty()).take(MAX_LOG_EXCERPTS);
    join_all(with_log.map(|item| add_lines(app, session, item))).await;
    items
}

fn item(app: &DashboardApp, problem: &Problem, container: Option<&ContainerRow>) -> AttentionItem {
    let mut item = AttentionItem {
        tone: if problem.severity == Severity::Error { StatusTone::Bad } else { StatusTone::Warn },
        name: plain(&problem.subject),
        path: page_of(app, problem),
        state: plain(&problem.state),
        why: plain(&problem.detail.trim_end().replace('\n', "; ")),
        ..AttentionItem::default()
    };

    if let Some(one) = container {
        item.log.clone_from(&one.path);
        item.container.clone_from(&one.id);
        item.since = one.started.map(|since| format!("&since={}", log_lines::api_timestamp(since))).unwrap_or_default();
        item.buttons = one.buttons();
        // Stopping helps only if the container is in a restart loop.
        item.buttons.retain(|button| !one.is_past && (one.restarts || button.text != "Stop"));
        item.circumstances = new_facts(one, &item.why);
    }

    match (problem.kind(), container) {
        ("container", Some(one)) => item.path.clone_from(&one.path),
        ("container", None) => {
            item.circumstances = problem.node.iter().map(|node| format!("on {}", plain(node))).collect()
        }
        ("service", _) => {
            if let Some(replacements) = replacements(app, problem.object()) {
                item.circumstances = replacements;
                item.log = format!("{}/logs", item.path);
            }
        }
        _ => {}
    }
    item
}

/// Returns what a container's row adds to a text.
fn new_facts(one: &ContainerRow, said: &str) -> String {
    let facts = one.trouble.iter().flat_map(|trouble| [one.state.as_str()].into_iter().chain(trouble.split(", ")));
    facts.filter(|fact| !said.contains(fact)).collect::<Vec<_>>().join(", ")
}

fn page_of(app: &DashboardApp, problem: &Problem) -> String {
    let object = url_encode(problem.object());
    let is_here = || problem.node.as_ref() == Some(&app.own_name());

    match problem.kind() {
        "disk" | "journal" | "charts" if is_here() => "/disk".into(),
        "firewall" if is_here() => "/networks".into(),
        "container" | "membership" => String::new(),
        "service" | "update" | "follow" => format!("/services/{object}"),
        "certificate" | "route" | "proxy" => "/routes".into(),
        "backup" | "drill" | "target" => "/backups".into(),
        "undelivered" | "dropped" => "/notifications".into(),
        "schedule" => "/schedules".into(),
        "idle-gpu" => format!("/jobs/{object}"),
        "device" => "/gpus".into(),
        "image-copies" => "/images".into(),
        _ if problem.node.is_some() => format!("/nodes/{object}"),
        _ => "/nodes".into(),
    }
}

/// Says how often a service's tasks were replaced lately, if more than once.
fn replacements(app: &DashboardApp, service: &str) -> Option<String> {
    let control = app.state.member.control()?;
    let id = control.store().view(|tables| Some(tables.services().named(service)?.id.clone()))?;
    let tasks = control.tasks_of(&id);

    let now = app.state.now();
    let failed = services::recent_failures(&tasks, now);
    let first = failed.iter().map(|task| task.status.at).min().filter(|_| failed.len() > 1)?;
    let last = failed.iter().max_by_key(|task| task.status.at)?;

    let check = last.status.failed_health_check();
    let cause = check.map(|check| format!("; health check: {}", plain(check))).unwrap_or_default();
    Some(format!("replaced {} in {}{cause}", times(failed.len()), age(first, now)))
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

/// Returns a hint at newer images, which are no problem.
pub fn newer_images(app: &DashboardApp) -> Option<AttentionItem> {
    let newer = app.newer.newer();
    (!newer.is_empty()).then(|| AttentionItem {
        name: count(newer.len(), "image"),
        path: "/images".into(),
        state: "newer version".into(),
        why: newer.join(", "),
        ..AttentionItem::default()
    })
}

/// Returns the free and total space of the file system that contains a path, in bytes.
pub fn free(path: &std::path::Path) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
    Some((disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize))
}
