//! `/schedules`: recurring jobs, when they run next, and how their runs have ended.

use std::{collections::HashMap, sync::Arc};

use axum::{
    Extension,
    extract::{Path, State},
    http::Method,
};
use hoist_api::error::ApiError;
use hoist_proto::{
    clock::Timestamp,
    spec::{Job, JobState, QueueCaller, RecurringJob},
};

use super::{jobs, machines::page};
use crate::{
    api::url_encode,
    app::DashboardApp,
    contact::confirmed,
    frame::{PageResult, redirect_to},
    list_query::PageQuery,
    session::BrowserSession,
    table::{ActionButton, DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    text::count,
    work::OperationLabels,
};

const SCHEDULE_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("Name", ""),
    column("When", "short"),
    column("User", "wide short"),
    column("Last run", "short"),
    column("Next run", "wide short"),
    column("Skipped", "wider number"),
];

pub async fn list(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    query: PageQuery,
) -> PageResult {
    let control = app.state.control()?;
    let all = control.jobs(&QueueCaller::default());
    let mut runs = HashMap::<&str, Vec<&Job>>::new();
    for job in &all {
        if let Some(schedule) = jobs::schedule_of(job) {
            runs.entry(schedule).or_default().push(job);
        }
    }

    let mut rows = Vec::new();
    for (name, schedule) in control.crons(&QueueCaller::default()) {
        // An earlier schedule may have had the same name.
        let mut runs = runs.remove(name.as_str()).unwrap_or_default();
        runs.retain(|job| job.meta.created >= schedule.created);
        rows.push(row(&name, &schedule, &runs));
    }

    let empty = "There are no schedules. \"hoist job submit --cron\" creates one.";
    let table = DataTable { noun: "schedule", columns: SCHEDULE_COLUMNS, rows, empty }.show(&query);
    page(&app, &session, "Schedules", "/schedules", "", table)
}

/// `runs` has the oldest job first.
fn row(name: &str, schedule: &RecurringJob, runs: &[&Job]) -> TableRow {
    let ended = runs.iter().rev().map(|job| job.status.state).filter(|state| state.is_final());
    let failures = ended.take_while(|state| matches!(state, JobState::Failed | JobState::TimedOut)).count();
    let (tone, state, why) = match failures {
        _ if schedule.paused => (StatusTone::Idle, "paused", String::new()),
        1.. => (StatusTone::Bad, "failing", format!("{} in a row", count(failures, "failure"))),
        0 if !schedule.problem.is_empty() => (StatusTone::Warn, "skipped", schedule.problem.clone()),
        0 => (StatusTone::Good, "active", String::new()),
    };
    let (tone, state) = confirmed(None, (tone, state.to_owned()));

    let date = |time: Option<Timestamp>| time.map(jobs::date_cell).unwrap_or_default();
    let mut last = date(schedule.last);
    if let Some(job) = runs.last() {
        last.link = format!("/jobs/{}", job.number);
        last.below = jobs::state_word(job);
    }

    let encoded = url_encode(name);
    let button = |text, verb| ActionButton { text, to: name.to_owned(), path: format!("/schedules/{encoded}/{verb}") };
    let toggle = if schedule.paused { button("Resume", "resume") } else { button("Pause", "pause") };
    let zone = if schedule.spec.zone.is_empty() { "UTC" } else { &schedule.spec.zone };
    TableRow {
        cells: vec![
            TableCell::state(tone, state),
            TableCell::link(name, format!("/jobs?show={encoded}")).below(why),
            TableCell::from(schedule.spec.schedule.as_str()).below(zone),
            schedule.user.as_str().into(),
            last,
            date(schedule.next),
            TableCell::number(schedule.missed.to_string(), schedule.missed as f64),
        ],
        buttons: vec![toggle, button("Remove", "remove")],
    }
}

/// `POST /schedules/{name}/{verb}`
pub async fn change(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path((name, verb)): Path<(String, String)>,
) -> PageResult {
    let (doing, done, method, suffix) = match verb.as_str() {
        "pause" => ("Pausing", "Paused", Method::POST, "/pause"),
        "resume" => ("Resuming", "Resumed", Method::POST, "/resume"),
        "remove" => ("Removing", "Removed", Method::DELETE, ""),
        _ => return Err(ApiError::not_found(format!("unknown action {verb:?}")).into()),
    };
    let words = OperationLabels {
        doing: format!("{doing} schedule {name}"),
        done: format!("{done} schedule {name}"),
        to_do: format!("{verb} schedule {name}"),
    };

    let path = format!("/hoist/v1/crons/{}{suffix}", url_encode(&name));
    let here = app.clone();
    let peer = session.peer.clone();
    app.change(&session, words, async move { here.api.call(peer, method, &path, None).await.map(drop) }).await;
    redirect_to("/schedules")
}
