//! `GET /`: the problems that need attention, then the machine's status.

use std::sync::Arc;

use askama::Template;
use axum::{Extension, extract::State as With};
use hoist_proto::spec::{JobState, NodeState};

use crate::{
    app::DashboardApp,
    data::{
        attention::{self, AttentionItem, free},
        containers, usage_charts,
    },
    frame::{PageContent, PageResult, render},
    session::BrowserSession,
    table::StatusTone,
    text::bytes,
};

/// The maximum number of problems shown; more would distract from the first ones.
const MAX_SHOWN_PROBLEMS: usize = 50;

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage {
    problems: Vec<AttentionItem>,
    /// The number of problems that are not shown.
    more: usize,
    /// `2 items need attention`.
    head: String,
    /// Whether nothing was ever started here.
    is_new: bool,
    counts: Vec<ObjectCount>,
    charts: Vec<String>,
}

/// The number of objects of one kind.
struct ObjectCount {
    number: String,
    /// `containers running`.
    noun: String,
    /// `of 12`.
    of: String,
    path: &'static str,
}

impl ObjectCount {
    /// `noun` is singular; `state` follows it.
    fn new(number: usize, all: usize, noun: &str, state: &str, path: &'static str) -> Self {
        let of = if all == number { String::new() } else { format!("of {all}") };
        let noun = format!("{noun}{} {state}", if all == 1 { "" } else { "s" });
        Self { number: number.to_string(), noun, of, path }
    }
}

pub async fn show(With(app): With<DashboardApp>, Extension(session): Extension<Arc<BrowserSession>>) -> PageResult {
    app.refresh_image_updates();
    let mut problems = attention::all(&app, &session).await;
    let urgent = problems.iter().filter(|problem| problem.tone != StatusTone::Idle).count();
    let head = match urgent {
        0 => "Nothing needs attention".to_owned(),
        1 => "1 item needs attention".to_owned(),
        _ => format!("{urgent} items need attention"),
    };
    let more = problems.len().saturating_sub(MAX_SHOWN_PROBLEMS);
    problems.truncate(MAX_SHOWN_PROBLEMS);
    let mut counts = counts(&app).await;
    let is_new = problems.is_empty() && counts.iter().all(|count| count.number == "0" && count.of.is_empty());
    counts.extend(free(&app.state.facts().data_root).map(|(left, all)| ObjectCount {
        number: bytes(left),
        noun: format!("free of {} disk", bytes(all)),
        of: String::new(),
        path: "/disk",
    }));
    let title = if urgent == 0 { "Overview".to_owned() } else { format!("({urgent}) Overview") };
    let processors = std::thread::available_parallelism().map_or(1.0, |count| count.get() as f32);
    let memory = rustix::system::sysinfo();
    let charts =
        usage_charts::of_machine(&app, &app.own_name(), processors, memory.totalram * u64::from(memory.mem_unit));
    let body = render(&OverviewPage { problems, more, head, is_new, counts, charts });
    app.page(&session, &PageContent { title, menu: "/", body, ..PageContent::default() })
}

async fn counts(app: &DashboardApp) -> Vec<ObjectCount> {
    let mut containers = containers::all(app).await;
    containers.retain(|one| !one.is_past);
    let up = containers.iter().filter(|one| one.is_up).count();
    let mut counts = vec![ObjectCount::new(up, containers.len(), "container", "running", "/containers")];
    let Some(control) = app.state.member.control() else { return counts };
    let projects = control.projects().len();
    counts.push(ObjectCount::new(projects, projects, "project", "", "/projects"));
    let census = control.record_counts();
    if app.state.member.is_active() {
        let ready = census.nodes.get(&NodeState::Ready).copied().unwrap_or(0);
        counts.push(ObjectCount::new(ready, census.nodes.values().sum(), "node", "ready", "/nodes"));
    }
    let jobs = |state| census.jobs.get(&state).copied().unwrap_or(0);
    let (running, waiting) = (jobs(JobState::Running), jobs(JobState::Pending));
    if running + waiting > 0 {
        counts.push(ObjectCount::new(running, running, "job", "running", "/jobs"));
        counts.push(ObjectCount::new(waiting, waiting, "job", "waiting", "/jobs"));
    }
    counts
}
