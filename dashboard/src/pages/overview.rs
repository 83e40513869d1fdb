//! `GET /`: the problems that need attention, then the machine's status.

use std::sync::Arc;

use askama::Template;
use axum::{Extension, extract::State};
use hoist_api::{dto::problem::ProblemReport, problems};
use hoist_engine::FinishedJobs;
use hoist_proto::spec::{JobState, NodeState};

use crate::{
    access,
    app::DashboardApp,
    contact,
    data::{
        attention::{self, AttentionItem, free},
        containers::{self, ContainerRow},
        usage_charts,
    },
    frame::{PageContent, PageResult, redirect_to, render},
    list_query::PageQuery,
    session::BrowserSession,
    text::{bytes, plain},
};

/// The maximum number of problems shown; more would distract from the first ones.
const MAX_SHOWN_PROBLEMS: usize = 50;

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage {
    problems: Vec<AttentionItem>,
    /// What could not be checked.
    unknown: Vec<String>,
    /// The number of both that are not shown.
    more: usize,
    /// `2 items need attention`.
    head: String,
    /// Whether nothing was ever started here.
    is_new: bool,
    counts: Vec<ObjectCount>,
    charts: String,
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

    /// For a number from the records, which is unknown without a leader.
    fn of_records(number: usize, all: usize, noun: &str, state: &str, path: &'static str) -> Self {
        let count = Self::new(number, all, noun, state, path);
        if contact::is_current() { count } else { Self { number: "?".into(), of: format!("of {all}"), ..count } }
    }
}

fn headline(report: &ProblemReport) -> String {
    match report.problems.len() {
        0 if report.unknown.is_empty() => "Nothing needs attention".to_owned(),
        0 => "Unknown whether anything needs attention".to_owned(),
        1 => "1 item needs attention".to_owned(),
        several => format!("{several} items need attention"),
    }
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    query: PageQuery,
) -> PageResult {
    if access::is_member() {
        return redirect_to("/projects");
    }

    app.refresh_image_updates();
    let report = problems::report(&app.state).await;
    let containers = containers::all(&app, FinishedJobs::Omit).await;

    let urgent = report.problems.len();
    let shown = &report.problems[..urgent.min(MAX_SHOWN_PROBLEMS)];
    let mut problems = attention::present(&app, &session, shown, &containers).await;
    problems.extend(attention::newer_images(&app));
    let unknown: Vec<String> =
        report.unknown.iter().take(MAX_SHOWN_PROBLEMS).map(|one| plain(&one.to_string())).collect();
    let more = urgent - shown.len() + report.unknown.len() - unknown.len();

    let mut counts = counts(&app, containers);
    let is_empty = counts.iter().all(|count| count.number == "0" && count.of.is_empty());
    let is_new = is_empty && problems.is_empty() && unknown.is_empty();
    counts.extend(free(&app.state.facts().data_root).map(|(left, all)| ObjectCount {
        number: bytes(left),
        noun: format!("free of {} disk", bytes(all)),
        of: String::new(),
        path: "/disk",
    }));

    let title = if urgent == 0 { "Overview".to_owned() } else { format!("({urgent}) Overview") };
    let charts = usage_charts::of_this_machine(&app, &query).await;
    let body = render(&OverviewPage { problems, unknown, more, head: headline(&report), is_new, counts, charts });
    app.page(&session, &PageContent { title, menu: "/", body, ..PageContent::default() })
}

fn counts(app: &DashboardApp, mut containers: Vec<ContainerRow>) -> Vec<ObjectCount> {
    containers.retain(ContainerRow::is_current);
    let up = containers.iter().filter(|one| one.is_up).count();
    let Some(control) = app.state.member.control() else {
        return vec![ObjectCount::new(up, containers.len(), "container", "running", "/containers")];
    };

    let mut counts = vec![ObjectCount::of_records(up, containers.len(), "container", "running", "/containers")];
    let projects = control.projects().len();
    counts.push(ObjectCount::new(projects, projects, "project", "", "/projects"));
    let census = control.record_counts();
    if app.state.member.is_active() {
        let ready = census.nodes.get(&NodeState::Ready).copied().unwrap_or(0);
        counts.push(ObjectCount::of_records(ready, census.nodes.values().sum(), "node", "ready", "/nodes"));
    }
    let jobs = |state| census.jobs.get(&state).copied().unwrap_or(0);
    let (running, waiting) = (jobs(JobState::Running), jobs(JobState::Pending));
    if running + waiting > 0 {
        counts.push(ObjectCount::of_records(running, running, "job", "running", "/jobs"));
        counts.push(ObjectCount::new(waiting, waiting, "job", "waiting", "/jobs"));
    }
    counts
}
