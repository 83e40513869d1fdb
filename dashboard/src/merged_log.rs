//! The logs of the containers of a project, a service or a job in one list, which then grows through [`crate::live`].

use std::{cmp::Reverse, collections::HashSet, sync::Arc, time::Duration};

use askama::Template;
use futures_util::future::join_all;
use hoist_proto::{
    clock::Timestamp,
    spec::{QueueCaller, Task},
};

use crate::{
    app::DashboardApp,
    data::containers::short_name,
    frame::render,
    log_lines::{self, DisplayLogLine},
    log_style::readable,
    session::BrowserSession,
    text::{StyledSpan, plain, short_time},
};

const MAX_SOURCES: usize = 30;
const MAX_LINES: usize = 300;
const READ_TIMEOUT: Duration = Duration::from_millis(800);

/// A container whose log is shown.
#[derive(Debug, Clone)]
pub struct LogSource {
    pub id: String,
    /// Shown before its lines; empty if it is the only one.
    pub name: String,
    /// Changes when it starts or ends; `None` if that is not known.
    pub run: Option<(Timestamp, u32)>,
}

/// Returns the newest containers of `project:NAME`, `service:ID` or `job:ID`, also those that have failed. Anything else
/// names one container.
pub fn sources(app: &DashboardApp, what: &str) -> Vec<LogSource> {
    let Some((kind, name)) = what.split_once(':') else {
        return Vec::from_iter((!what.is_empty()).then(|| LogSource {
            id: what.to_owned(),
            name: String::new(),
            run: None,
        }));
    };
    let Some(control) = app.state.member.control() else { return Vec::new() };
    let mut tasks: Vec<Arc<Task>> = match kind {
        "project" => control.tasks().into_iter().filter(|task| task.project.as_deref() == Some(name)).collect(),
        "job" => control.job_tasks(&QueueCaller::default(), name).into_iter().flatten().map(Arc::new).collect(),
        _ => name.parse().map(|service| control.tasks_of(&service)).unwrap_or_default(),
    };
    tasks.sort_by_key(|task| (task.status.state.is_final(), Reverse(task.meta.created)));
    let (mut seen, is_alone) = (HashSet::new(), kind == "job" && tasks.len() == 1);
    let all = tasks.iter().filter_map(|task| {
        let id = task.status.container_id.clone().filter(|id| seen.insert(id.clone()))?;
        let name = if is_alone { String::new() } else { plain(short_name(&task.name, task.id.as_str())) };
        Some(LogSource { id, name, run: Some((task.status.at, task.status.restart_count)) })
    });
    all.take(MAX_SOURCES).collect()
}

/// Returns a line as it is shown, after the name of its container.
pub fn pieces(name: &str, line: &DisplayLogLine) -> Vec<StyledSpan> {
    let name = (!name.is_empty()).then(|| StyledSpan { class: "from".into(), text: format!("{name} ") });
    name.into_iter().chain(readable(&line.pieces)).collect()
}

#[derive(Template)]
#[template(path = "merged_log.html")]
struct MergedLog {
    /// The time, whether it is from standard error, and the text.
    lines: Vec<(String, bool, Vec<StyledSpan>)>,
    /// The time after which new lines follow.
    last: String,
}

/// Renders the newest lines, the oldest first.
pub async fn show(app: &DashboardApp, session: &BrowserSession, what: &str) -> String {
    let (sources, now, tail) = (sources(app, what), app.state.now(), format!("tail={MAX_LINES}"));
    let reads = sources
        .iter()
        .map(|source| tokio::time::timeout(READ_TIMEOUT, log_lines::read(app, session, &source.id, &tail)));
    // Some logging drivers store nothing locally, and a node may be down.
    let logs = join_all(reads).await.into_iter().map(|read| read.ok().and_then(Result::ok).unwrap_or_default());
    let mut lines: Vec<_> =
        sources.iter().zip(logs).flat_map(|(source, log)| log.into_iter().map(move |line| (source, line))).collect();
    lines.sort_by_key(|(_, line)| line.time);
    lines.drain(..lines.len().saturating_sub(MAX_LINES));
    render(&MergedLog {
        last: lines.last().map_or(now, |(_, line)| line.time).to_string(),
        lines: lines
            .iter()
            .map(|(source, line)| (short_time(line.time, now), line.is_error, pieces(&source.name, line)))
            .collect(),
    })
}
