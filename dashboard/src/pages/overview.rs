//! `GET /`: the problems that need attention, then the machine's status.

use std::sync::Arc;

use askama::Template;
use axum::{Extension, extract::State as With};
use hoist_proto::spec::{JobState, NodeState};

use crate::{
    app::DashboardApp,
    chart::Chart,
    data::{
        attention::{self, AttentionItem, free},
        containers,
    },
    frame::{PageContent, PageResult, render},
    samples::{HOUR_CHART_RANGES, machine_memory},
    session::BrowserSession,
    table::StatusTone,
    text::{bytes, count},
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
    let body = render(&OverviewPage { problems, more, head, is_new, counts, charts: charts(&app) });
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

/// Draws the machine's last hour.
fn charts(app: &DashboardApp) -> Vec<String> {
    let processors = std::thread::available_parallelism().map_or(1.0, |count| count.get() as f32);
    let (total, _) = machine_memory(&fs_err::read_to_string("/proc/meminfo").unwrap_or_default());
    let most = |values: &[Option<f32>]| values.iter().flatten().copied().fold(0.0_f32, f32::max);
    let mut charts = app.samples.machine(|track| {
        let cpu = track.hour(|used| used.cpu / processors);
        let memory = track.hour(|used| used.memory as f32 / total.max(1) as f32);
        let network = track.hour(|used| used.network);
        // The scale begins at 1 MB/s, so that an idle machine looks idle.
        let top = most(&network).max(1e6);
        vec![
            Chart {
                title: "CPU".into(),
                now: format!("{:.0} %", track.now.cpu / processors * 100.0),
                of: format!("of {}", count(processors as usize, "core")),
                spans: HOUR_CHART_RANGES,
                most: format!("{:.0} %", most(&cpu) * 100.0),
                points: cpu,
            },
            Chart {
                title: "Memory".into(),
                now: bytes(track.now.memory),
                of: format!("of {}", bytes(total)),
                spans: HOUR_CHART_RANGES,
                most: format!("{:.0} %", most(&memory) * 100.0),
                points: memory,
            },
            Chart {
                title: "Network".into(),
                now: format!("{}/s", bytes(track.now.network as u64)),
                of: String::new(),
                spans: HOUR_CHART_RANGES,
                most: format!("{}/s", bytes(most(&network) as u64)),
                points: network.iter().map(|value| value.map(|value| value / top)).collect(),
            },
        ]
    });
    let gpus = app.samples.gpus(|tracks| {
        let all: Vec<Vec<Option<f32>>> = tracks.values().map(|track| track.hour.hour(|used| used.busy)).collect();
        let now = tracks.values().map(|track| track.hour.now.busy).sum::<f32>() / all.len().max(1) as f32;
        let mean = |place: usize| {
            let known: Vec<f32> = all.iter().filter_map(|one| one[place]).collect();
            (!known.is_empty()).then(|| known.iter().sum::<f32>() / known.len() as f32)
        };
        let points: Vec<Option<f32>> = (0..all.first().map_or(0, Vec::len)).map(mean).collect();
        (all.len(), now, points)
    });
    if let (number @ 1.., now, points) = gpus {
        charts.push(Chart {
            title: "GPUs".into(),
            now: format!("{:.0} %", now * 100.0),
            of: format!("of {number}"),
            spans: HOUR_CHART_RANGES,
            most: format!("{:.0} %", most(&points) * 100.0),
            points,
        });
    }
    charts.iter().map(Chart::show).collect()
}
