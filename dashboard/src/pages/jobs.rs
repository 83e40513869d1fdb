//! `/jobs`: the queue, why jobs wait, and who has used how much.

use std::{collections::BTreeMap, sync::Arc};

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State as With},
    http::Method,
};
use hoist_api::error::ApiError;
use hoist_proto::{
    clock::Timestamp,
    spec::{Caller, Job, JobState, UsageRow},
};

use super::services;
use crate::{
    api::part,
    app::App,
    chart::{Bar, Bars, Chart},
    data::gpu_day::hours_in_words,
    frame::{Page, Shown, go, render},
    session::Session,
    table::{Button, Cell, Column, Row, Table, Tone, column},
    text::{age, bytes, clock, count, first_large},
    wish::Wish,
    work::Words,
};

const COLUMNS: &[Column] = &[
    column("State", "short"),
    column("Job", ""),
    column("Number", "wide number"),
    column("User", "short"),
    column("Wants", "wide short"),
    column("Node", "wide short"),
    column("Time", "wider number"),
];

/// The place of what a job wants in [`COLUMNS`].
const WANTS: usize = 4;

/// The chart of waiting jobs has a point for each quarter of an hour.
const QUARTER: i64 = 15 * 60;
const DAY: usize = 96;

/// Waits up to so many minutes, in words.
const WAITS: [(i64, &str); 5] = [
    (1, "under a minute"),
    (10, "up to 10 minutes"),
    (60, "up to an hour"),
    (480, "up to 8 hours"),
    (i64::MAX, "longer"),
];

#[derive(Template)]
#[template(path = "jobs.html")]
struct Jobs {
    said: String,
    charts: Vec<String>,
    table: String,
}

pub async fn list(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Shown {
    let control = app.state.control()?;
    let (mut jobs, now) = (control.jobs(&Caller::default()), app.state.now());
    // Running jobs first, then waiting ones in their order, then those that have ended last.
    jobs.sort_by_key(|job| {
        let number = i64::try_from(job.number).unwrap_or(i64::MAX);
        let state = job.status.state;
        let order = if state == JobState::Running { 0 } else { 1 + u8::from(state.is_final()) };
        (order, if state.is_final() { -number } else { number })
    });
    let number = |state| jobs.iter().filter(|job| job.status.state == state).count();
    let said = format!("{} running, {} waiting", count(number(JobState::Running), "job"), number(JobState::Pending));
    let rows = jobs.iter().map(|job| row(job, now)).collect();
    let empty = "The queue is empty. \"hoist job submit\" adds a job.";
    let bars = [waits(&jobs), usage(&control.usage(&Caller::default()), now)];
    let bars = bars.iter().filter(|bars| !bars.bars.is_empty()).map(render);
    let wait = |job: &Job| (job.meta.created, job.status.started.or(job.status.ended));
    let queue = (!jobs.is_empty()).then(|| queue(&jobs.iter().map(wait).collect::<Vec<_>>(), now).show());
    let body = render(&Jobs {
        said,
        charts: queue.into_iter().chain(bars).collect(),
        table: Table { noun: "job", columns: COLUMNS, rows, empty }.show(&wish),
    });
    app.page(&session, &Page { title: "Jobs".into(), menu: "/jobs", body, ..Page::default() })
}

fn state_word(job: &Job) -> String {
    match job.status.state {
        JobState::Pending if job.status.held => "held".into(),
        JobState::Pending => "waiting".into(),
        state => state.to_string(),
    }
}

/// Says why a job waits, or why it failed, and when it is expected to start.
fn why(job: &Job, now: Timestamp) -> String {
    let status = &job.status;
    // The state says it already.
    let mut why = if status.reason == "held" { String::new() } else { status.reason.clone() };
    if let Some(expected) = status.expected.filter(|_| status.state == JobState::Pending) {
        why = format!("{why}; expected to start at {}", clock(expected, now)).trim_start_matches("; ").to_owned();
    }
    why
}

fn row(job: &Job, now: Timestamp) -> Row {
    let status = &job.status;
    let tone = match status.state {
        JobState::Pending if status.held => Tone::Idle,
        JobState::Pending => Tone::Warn,
        JobState::Running => Tone::Good,
        JobState::Failed | JobState::TimedOut => Tone::Bad,
        JobState::Completed | JobState::Cancelled => Tone::Idle,
    };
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
    let button = |text, verb: &str| Button { text, to: format!("job {label}"), path: format!("/jobs/{label}/{verb}") };
    let buttons = match status.state {
        JobState::Pending if status.held => vec![button("Release", "release"), button("Cancel", "cancel")],
        JobState::Pending => vec![button("Hold", "hold"), button("Cancel", "cancel")],
        JobState::Running => vec![button("Cancel", "cancel")],
        _ => vec![button("Run again", "requeue")],
    };
    Row {
        cells: vec![
            Cell::state(tone, state_word(job)),
            Cell::link(if job.spec.name.is_empty() { &label } else { &job.spec.name }, format!("/jobs/{label}"))
                .below(why(job, now)),
            Cell::number(&label, job.number as f64),
            job.user.as_str().into(),
            wants.join(", ").into(),
            status.node_names.join(", ").into(),
            time.into(),
        ],
        buttons,
    }
}

/// Draws how many jobs have waited at each time of the last day.
///
/// `waits` has the time from which each job has waited, and until when.
fn queue(waits: &[(Timestamp, Option<Timestamp>)], now: Timestamp) -> Chart {
    let number = |place: usize| {
        let at = now - jiff::SignedDuration::from_secs((DAY - 1 - place) as i64 * QUARTER);
        waits.iter().filter(|(from, until)| *from <= at && until.is_none_or(|until| until > at)).count()
    };
    let numbers: Vec<usize> = (0..DAY).map(number).collect();
    let most = numbers.iter().copied().max().unwrap_or(0);
    let longest = waits.iter().filter(|(_, until)| until.is_none()).map(|(from, _)| *from).min();
    Chart {
        title: "Waiting jobs".into(),
        now: numbers.last().copied().unwrap_or(0).to_string(),
        of: longest.map(|since| format!("the longest for {}", age(since, now))).unwrap_or_default(),
        spans: &[(DAY, "last day")],
        most: count(most, "job"),
        points: numbers.iter().map(|number| Some(*number as f32 / most.max(1) as f32)).collect(),
    }
}

/// Draws how long jobs have waited for their start.
fn waits(jobs: &[Job]) -> Bars {
    let mut numbers = [0_usize; WAITS.len()];
    for (job, started) in jobs.iter().filter_map(|job| Some((job, job.status.started?))) {
        let minutes = started.duration_since(job.meta.created).as_mins();
        if let Some(place) = WAITS.iter().position(|(most, _)| minutes < *most) {
            numbers[place] += 1;
        }
    }
    let all: usize = numbers.iter().sum();
    let bar = |(number, (_, name)): (&usize, &(i64, &str))| Bar {
        name: (*name).to_owned(),
        value: number.to_string(),
        percent: u8::try_from(number * 100 / all.max(1)).unwrap_or(100),
    };
    let bars = if all == 0 { Vec::new() } else { numbers.iter().zip(&WAITS).map(bar).collect() };
    Bars { title: "How long jobs have waited", bars }
}

/// Draws the device hours of each user in the last seven days.
fn usage(rows: &[UsageRow], now: Timestamp) -> Bars {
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
    let bar = |(user, millis): &(&str, u64)| Bar {
        name: (*user).to_owned(),
        value: hours_in_words(*millis as f64 / 3.6e6),
        percent: u8::try_from(millis * 100 / most).unwrap_or(100),
    };
    Bars { title: "GPU hours in the last 7 days", bars: users.iter().map(bar).collect() }
}

#[derive(Template)]
#[template(path = "job.html")]
struct One {
    title: String,
    tone: Tone,
    state: String,
    /// Who submitted it and what it wants.
    about: String,
    why: String,
    before: String,
    buttons: Vec<Button>,
    tasks: String,
}

/// `GET /jobs/{name}`: one job and its containers, or all of an array.
pub async fn show(
    With(app): With<App>,
    Extension(session): Extension<Arc<Session>>,
    Path(name): Path<String>,
    wish: Wish,
) -> Shown {
    let control = app.state.control()?;
    let (jobs, now) = (control.jobs_called(&Caller::default(), &name)?, app.state.now());
    if let [job] = jobs.as_slice() {
        let tasks: Vec<_> = control.job_tasks(&Caller::default(), &name)?.into_iter().map(Arc::new).collect();
        let shown = row(job, now);
        let mut about = format!("Submitted by {} {} ago", job.user, age(job.meta.created, now));
        if !shown.cells[WANTS].text.is_empty() {
            about.push_str(&format!(", wants {}", shown.cells[WANTS].text));
        }
        let empty = "It has not started yet.";
        let tasks = Table { noun: "task", columns: services::TASKS, rows: services::rows(&app, &tasks), empty }.plain();
        let title = format!("Job {} {}", job.label(), job.spec.name).trim_end().to_owned();
        let body = render(&One {
            title: title.clone(),
            tone: shown.cells[0].tone.unwrap_or_default(),
            state: state_word(job),
            about,
            why: first_large(&why(job, now)),
            before: job.status.before.clone(),
            buttons: shown.buttons,
            tasks,
        });
        return app.page(&session, &Page { title, menu: "/jobs", body, ..Page::default() });
    }
    let rows = jobs.iter().map(|job| row(job, now)).collect();
    let table = Table { noun: "job", columns: COLUMNS, rows, empty: "There are none." }.show(&wish);
    let body = render(&Jobs { said: format!("Array {name}"), charts: Vec::new(), table });
    app.page(&session, &Page { title: format!("Jobs {name}"), menu: "/jobs", body, ..Page::default() })
}

/// `POST /jobs/{name}/{verb}`
pub async fn change(
    With(app): With<App>,
    Extension(session): Extension<Arc<Session>>,
    Path((name, verb)): Path<(String, String)>,
) -> Shown {
    let (doing, done) = match verb.as_str() {
        "cancel" => ("Cancelling", "Cancelled"),
        "hold" => ("Holding", "Held"),
        "release" => ("Releasing", "Released"),
        "requeue" => ("Requeueing", "Requeued"),
        _ => return Err(ApiError::not_found(format!("unknown action {verb:?}")).into()),
    };
    let words = Words {
        doing: format!("{doing} job {name}"),
        done: format!("{done} job {name}"),
        to_do: format!("{verb} job {name}"),
    };
    let (here, peer, path) = (app.clone(), session.peer.clone(), format!("/hoist/v1/jobs/{}/{verb}", part(&name)));
    app.change(&session, words, async move { here.api.call(peer, Method::POST, &path, None).await.map(drop) }).await;
    go("/jobs")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queue_has_those_that_waited_then() {
        let now = Timestamp::from_second(1_000_000).unwrap();
        let ago = |hours: i64| now - jiff::SignedDuration::from_hours(hours);
        let chart = queue(&[(ago(6), Some(ago(3))), (ago(2), None), (ago(12), Some(ago(5)))], now);
        assert_eq!((chart.now.as_str(), chart.most.as_str()), ("1", "2 jobs"));
        assert_eq!(chart.of, "the longest for 2 hours");
        let at = |hours: usize| chart.points[DAY - 1 - hours * 4];
        let expected = [Some(0.0), Some(0.5), Some(0.5), Some(0.0), Some(0.5), Some(0.5)];
        assert_eq!([23, 11, 5, 3, 2, 0].map(at), expected);
    }
}
