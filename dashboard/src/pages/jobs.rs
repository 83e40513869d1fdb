//! `/jobs`: the queue, the reasons why jobs are pending, and usage by user.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State},
    http::Method,
};
use hoist_api::error::ApiError;
use hoist_proto::{
    clock::Timestamp,
    spec::{Job, JobState, QueueCaller, UsageRow},
};

use crate::{
    api::url_encode,
    app::DashboardApp,
    chart::{BarChart, Chart, ChartBar},
    contact::confirmed,
    data::gpu_day::format_hours,
    frame::{PageContent, PageResult, redirect_to, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{ActionButton, DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    text::{age, bytes, count, exact, plain, short_time},
    work::OperationLabels,
};

const JOB_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("Job", ""),
    column("Number", "wide number"),
    column("User", "short"),
    column("Requests", "wide short"),
    column("Node", "wide short"),
    column("Submitted", "wide short"),
    column("Ended", "wider short"),
    column("Time", "wider number"),
];

/// Indices into [`JOB_COLUMNS`].
const NAME_COLUMN: usize = 1;
const NUMBER_COLUMN: usize = 2;
pub(super) const RESOURCES_COLUMN: usize = 4;

/// The chart of waiting jobs has a point for each quarter of an hour.
const CHART_STEP_SECONDS: i64 = 15 * 60;
const CHART_POINTS_PER_DAY: usize = 96;

/// Histogram buckets for waiting times: the upper bound in minutes, and the label.
const WAIT_TIME_BUCKETS: [(i64, &str); 5] = [
    (1, "under a minute"),
    (10, "up to 10 minutes"),
    (60, "up to an hour"),
    (480, "up to 8 hours"),
    (i64::MAX, "longer"),
];

#[derive(Template)]
#[template(path = "jobs.html")]
struct JobsPage {
    said: String,
    /// The path that cancels the whole array.
    cancel: Option<String>,
    charts: Vec<String>,
    table: String,
}

pub async fn list(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    let control = app.state.control()?;
    let (mut jobs, now) = (control.jobs(&QueueCaller::default()), app.state.now());
    let schedule = wish.text("show");
    jobs.retain(|job| schedule.is_empty() || schedule_of(job) == Some(schedule));

    // Running jobs first, then pending jobs in queue order, then the most recently finished jobs.
    jobs.sort_by_key(|job| {
        let number = i64::try_from(job.number).unwrap_or(i64::MAX);
        let state = job.status.state;
        let order = if state == JobState::Running { 0 } else { 1 + u8::from(state.is_final()) };
        (order, if state.is_final() { -number } else { number })
    });
    let number = |state| jobs.iter().filter(|job| job.status.state == state).count();
    let said = format!("{} running, {} waiting", count(number(JobState::Running), "job"), number(JobState::Pending));
    let said = if schedule.is_empty() { said } else { format!("Of schedule {}: {said}", plain(schedule)) };
    let rows = rows(&jobs, now);
    let empty = "The queue is empty. \"hoist job submit\" adds a job.";
    let bars = [waits(&jobs), usage(&control.usage(&QueueCaller::default()), now)];
    let bars = bars.iter().filter(|bars| !bars.bars.is_empty()).map(render);
    let wait = |job: &Job| (job.meta.created, job.status.started.or(job.status.ended));
    let queue = (!jobs.is_empty()).then(|| queue(&jobs.iter().map(wait).collect::<Vec<_>>(), now).show());
    let body = render(&JobsPage {
        said,
        cancel: None,
        charts: queue.into_iter().chain(bars).collect(),
        table: DataTable { noun: "job", columns: JOB_COLUMNS, rows, empty }.show(&wish),
    });
    app.page(&session, &PageContent { title: "Jobs".into(), menu: "/jobs", body, ..PageContent::default() })
}

/// Returns the name of the schedule that has submitted a job.
pub(super) fn schedule_of(job: &Job) -> Option<&str> {
    job.spec.labels.get(hoist_proto::label::CRON).map(String::as_str)
}

pub(super) fn date_cell(time: Timestamp) -> TableCell {
    let date = time.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%b %-d %H:%M").to_string();
    TableCell::number(date, time.as_second() as f64).titled(exact(time))
}

pub(super) fn state_word(job: &Job) -> String {
    match job.status.state {
        JobState::Pending if job.status.held => "held".into(),
        JobState::Pending => "waiting".into(),
        JobState::Running if job.is_suspended() => "suspended".into(),
        state => state.to_string(),
    }
}

/// Describes why a job is pending or why it failed, and when it is expected to start.
pub(super) fn why(job: &Job, now: Timestamp) -> String {
    let status = &job.status;
    // The state already shows that the job is held.
    let mut why = if status.reason == "held" { String::new() } else { status.reason.clone() };
    if let Some(expected) = status.expected.filter(|_| status.state == JobState::Pending) {
        why = format!("{why}; expected to start at {}", short_time(expected, now)).trim_start_matches("; ").to_owned();
    }
    why
}

pub(super) fn row(job: &Job, now: Timestamp) -> TableRow {
    let status = &job.status;
    let tone = match status.state {
        JobState::Pending if status.held => StatusTone::Idle,
        JobState::Pending => StatusTone::Warn,
        JobState::Running if job.is_suspended() => StatusTone::Warn,
        JobState::Running => StatusTone::Good,
        JobState::Failed | JobState::TimedOut => StatusTone::Bad,
        JobState::Completed | JobState::Cancelled => StatusTone::Idle,
    };
    let (tone, state) = confirmed(None, (tone, state_word(job)));
    let each = &job.spec.each;
    let named = |(kind, number): (&String, &u32)| match kind.as_str() {
        "gpu" => format!("{number} GPU"),
        kind => format!("{number} {kind}"),
    };
    let mut wants: Vec<String> = each.devices.iter().map(named).collect();
    wants.extend(each.requests.iter().map(|request| match usize::try_from(request.count.unwrap_or(1)) {
        Ok(number) => count(number, "device"),
        Err(_) => "all devices".to_owned(),
    }));
    if each.nano_cpus > 0 {
        let cores = each.nano_cpus as f64 / 1e9;
        wants.push(format!("{cores} core{}", if cores == 1.0 { "" } else { "s" }));
    }
    if each.memory > 0 {
        wants.push(bytes(each.memory));
    }
    if job.spec.tasks > 1 {
        wants.push(format!("{} tasks", job.spec.tasks));
    }
    let time = match (status.started, status.ended) {
        (Some(began), Some(ended)) => age(began, ended),
        (Some(began), None) => age(began, now),
        _ => age(job.meta.created, now),
    };
    let label = job.label();
    let button =
        |text, verb: &str| ActionButton { text, to: format!("job {label}"), path: format!("/jobs/{label}/{verb}") };
    let buttons = match status.state {
        JobState::Pending if status.held => vec![button("Release", "release"), button("Cancel", "cancel")],
        JobState::Pending => vec![button("Hold", "hold"), button("Cancel", "cancel")],
        JobState::Running if job.is_suspended() => vec![button("Resume", "resume")],
        JobState::Running => vec![button("Cancel", "cancel")],
        _ => vec![button("Run again", "requeue")],
    };
    TableRow {
        cells: vec![
            TableCell::state(tone, state),
            TableCell::link(if job.spec.name.is_empty() { &label } else { &job.spec.name }, format!("/jobs/{label}"))
                .below(why(job, now)),
            TableCell::number(&label, job.number as f64),
            job.user.as_str().into(),
            wants.join(", ").into(),
            status.node_names.join(", ").into(),
            date_cell(job.meta.created),
            status.ended.map(date_cell).unwrap_or_default(),
            time.into(),
        ],
        buttons,
    }
}

/// Draws how many jobs have waited at each time of the last day.
///
/// `waits` contains the start and end of each job's waiting time.
fn queue(waits: &[(Timestamp, Option<Timestamp>)], now: Timestamp) -> Chart {
    let number = |place: usize| {
        let at = now - jiff::SignedDuration::from_secs((CHART_POINTS_PER_DAY - 1 - place) as i64 * CHART_STEP_SECONDS);
        waits.iter().filter(|(from, until)| *from <= at && until.is_none_or(|until| until > at)).count()
    };
    let numbers: Vec<usize> = (0..CHART_POINTS_PER_DAY).map(number).collect();
    let most = numbers.iter().copied().max().unwrap_or(0);
    let longest = waits.iter().filter(|(_, until)| until.is_none()).map(|(from, _)| *from).min();
    Chart {
        title: "Waiting jobs".into(),
        now: numbers.last().copied().unwrap_or(0).to_string(),
        of: longest.map(|since| format!("· longest wait: {}", age(since, now))).unwrap_or_default(),
        spans: &[(CHART_POINTS_PER_DAY, "last day")],
        most: count(most, "job"),
        points: numbers.iter().map(|number| Some(*number as f32 / most.max(1) as f32)).collect(),
    }
}

/// Draws how long jobs have waited for their start.
fn waits(jobs: &[Job]) -> BarChart {
    let mut numbers = [0_usize; WAIT_TIME_BUCKETS.len()];
    for (job, started) in jobs.iter().filter_map(|job| Some((job, job.status.started?))) {
        let minutes = started.duration_since(job.meta.created).as_mins();
        if let Some(place) = WAIT_TIME_BUCKETS.iter().position(|(most, _)| minutes < *most) {
            numbers[place] += 1;
        }
    }
    let all: usize = numbers.iter().sum();
    let bar = |(number, (_, name)): (&usize, &(i64, &str))| ChartBar {
        name: (*name).to_owned(),
        value: number.to_string(),
        percent: u8::try_from(number * 100 / all.max(1)).unwrap_or(100),
    };
    let bars = if all == 0 { Vec::new() } else { numbers.iter().zip(&WAIT_TIME_BUCKETS).map(bar).collect() };
    BarChart { title: "How long jobs have waited", bars }
}

/// Draws the device hours of each user in the last seven days.
fn usage(rows: &[UsageRow], now: Timestamp) -> BarChart {
    let first =
        now.checked_sub(jiff::SignedDuration::from_hours(7 * 24)).unwrap_or(now).strftime("%Y-%m-%d").to_string();
    let mut users = BTreeMap::<&str, u64>::new();
    for row in rows.iter().filter(|row| row.day > first) {
        *users.entry(&row.user).or_default() += row.device_millis;
    }
    let mut users: Vec<_> = users.into_iter().filter(|(_, millis)| *millis > 0).collect();
    users.sort_by_key(|(_, millis)| std::cmp::Reverse(*millis));
    users.truncate(8);
    let most = users.first().map_or(1, |(_, millis)| *millis);
    let bar = |(user, millis): &(&str, u64)| ChartBar {
        name: (*user).to_owned(),
        value: format_hours(*millis as f64 / 3.6e6),
        percent: u8::try_from(millis * 100 / most).unwrap_or(100),
    };
    BarChart { title: "GPU hours in the last 7 days", bars: users.iter().map(bar).collect() }
}

/// Returns a row for each job, but one for all jobs of an array, at the place of its first.
fn rows(jobs: &[Job], now: Timestamp) -> Vec<TableRow> {
    let mut arrays = HashMap::<u64, BTreeMap<String, usize>>::new();
    for job in jobs.iter().filter(|job| job.array.is_some()) {
        *arrays.entry(job.number).or_default().entry(state_word(job)).or_default() += 1;
    }
    let row = |job: &Job| {
        if job.array.is_none() {
            return Some(row(job, now));
        }
        let (states, mut row) = (arrays.remove(&job.number)?, row(job, now));
        let counts: Vec<String> = states.iter().map(|(state, number)| format!("{number} {state}")).collect();
        let name = if job.spec.name.is_empty() { job.number.to_string() } else { job.spec.name.clone() };
        let about = format!("array of {}: {}", states.values().sum::<usize>(), counts.join(", "));
        row.cells[NAME_COLUMN] = TableCell::link(name, format!("/jobs/{}", job.number)).below(about);
        row.cells[NUMBER_COLUMN] = TableCell::number(job.number.to_string(), job.number as f64);
        Some(TableRow { buttons: Vec::new(), ..row })
    };
    jobs.iter().filter_map(row).collect()
}

/// Renders the waiting jobs that need devices, in the order of their expected starts; nothing if there are none.
pub fn expected_next(app: &DashboardApp) -> String {
    let mut jobs = app.state.member.control().map(|control| control.jobs(&QueueCaller::default())).unwrap_or_default();
    let needs_devices = |job: &Job| !job.spec.each.devices.is_empty() || !job.spec.each.requests.is_empty();
    jobs.retain(|job| job.status.state == JobState::Pending && !job.status.held && needs_devices(job));
    jobs.sort_by_key(|job| job.status.expected.unwrap_or(Timestamp::MAX));
    let table = DataTable { noun: "job", columns: JOB_COLUMNS, rows: rows(&jobs, app.state.now()), empty: "" };
    if jobs.is_empty() { String::new() } else { table.plain() }
}

/// Renders the jobs of an array.
pub(super) fn array_page(name: &str, jobs: &[Job], now: Timestamp, wish: &PageQuery) -> String {
    let rows = jobs.iter().map(|job| row(job, now)).collect();
    let table = DataTable { noun: "job", columns: JOB_COLUMNS, rows, empty: "There are no jobs." }.show(wish);
    let cancel =
        jobs.iter().any(|job| !job.status.state.is_final()).then(|| format!("/jobs/{}/cancel", url_encode(name)));
    render(&JobsPage { said: format!("Array {name}"), cancel, charts: Vec::new(), table })
}

/// `POST /jobs/{name}/{verb}`
pub async fn change(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path((name, verb)): Path<(String, String)>,
) -> PageResult {
    let (doing, done) = match verb.as_str() {
        "cancel" => ("Cancelling", "Cancelled"),
        "hold" => ("Holding", "Held"),
        "release" => ("Releasing", "Released"),
        "resume" => ("Resuming", "Resumed"),
        "requeue" => ("Requeueing", "Requeued"),
        _ => return Err(ApiError::not_found(format!("unknown action {verb:?}")).into()),
    };
    let words = OperationLabels {
        doing: format!("{doing} job {name}"),
        done: format!("{done} job {name}"),
        to_do: format!("{verb} job {name}"),
    };
    let (here, peer, path) =
        (app.clone(), session.peer.clone(), format!("/hoist/v1/jobs/{}/{verb}", url_encode(&name)));
    app.change(&session, words, async move { here.api.call(peer, Method::POST, &path, None).await.map(drop) }).await;
    redirect_to("/jobs")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_chart_counts_jobs_waiting_at_each_time() {
        let now = Timestamp::from_second(1_000_000).unwrap();
        let ago = |hours: i64| now - jiff::SignedDuration::from_hours(hours);
        let chart = queue(&[(ago(6), Some(ago(3))), (ago(2), None), (ago(12), Some(ago(5)))], now);
        assert_eq!((chart.now.as_str(), chart.most.as_str()), ("1", "2 jobs"));
        assert_eq!(chart.of, "· longest wait: 2 hours");
        let at = |hours: usize| chart.points[CHART_POINTS_PER_DAY - 1 - hours * 4];
        let expected = [Some(0.0), Some(0.5), Some(0.5), Some(0.0), Some(0.5), Some(0.5)];
        assert_eq!([23, 11, 5, 3, 2, 0].map(at), expected);
    }
}
