//! `GET /timeline`: what has happened in the cluster, when, why and at whose request.

mod filters;
mod picture;

use std::{collections::BTreeSet, sync::Arc};

use askama::Template;
use axum::{Extension, extract::State};
use hoist_api::{
    dto::timeline::TimelineRow,
    timeline::{self, TimelineQuery},
};
use hoist_proto::clock::Timestamp;
use hoist_timeline::{Entry, Severity};
use jiff::{SignedDuration, tz::TimeZone};

use self::{filters::Menu, picture::Picture};
use crate::{
    api::url_encode,
    app::DashboardApp,
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    session::BrowserSession,
    text::{exact, plain, plain_lines, short_time},
};

const ROWS_PER_PAGE: usize = 100;
const MAX_PICTURED_ENTRIES: usize = 5000;
/// The part of a log that is shown for an entry. Causes come before their effects.
const LOG_BEFORE: SignedDuration = SignedDuration::from_mins(10);
const LOG_AFTER: SignedDuration = SignedDuration::from_mins(1);

#[derive(Template)]
#[template(path = "timeline.html")]
struct TimelinePage<'a> {
    query: &'a PageQuery,
    now: String,
    menus: Vec<Menu>,
    /// Suggestions. Those that no longer exist can be typed too.
    projects: BTreeSet<String>,
    nodes: BTreeSet<String>,
    warnings: Vec<String>,
    picture: Option<Picture>,
    days: Vec<Day>,
    older: Option<String>,
}

struct Day {
    date: String,
    lines: Vec<Line>,
}

struct Line {
    time: Timestamp,
    clock: String,
    exact: String,
    tone: &'static str,
    severity: &'static str,
    kind: &'static str,
    subject: String,
    what: String,
    cause: Option<String>,
    user: Option<String>,
    repetitions: Option<String>,
    /// The project and the node, each with the link that filters by it.
    places: Vec<(String, String)>,
    log: Option<String>,
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    query: PageQuery,
) -> PageResult {
    let now = app.state.now();
    let selection = filters::selection(&query, now)?;
    let found = timeline::query(&app.state, TimelineQuery { limit: Some(ROWS_PER_PAGE), ..selection.clone() }).await?;

    let each = TimelineQuery { limit: Some(MAX_PICTURED_ENTRIES), before: None, unfolded: true, ..selection.clone() };
    let pictured = timeline::query_local(&app.state, each).await?;
    let names = |field: fn(&Entry) -> Option<&str>| -> BTreeSet<String> {
        pictured.entries.iter().filter_map(|row| field(&row.entry)).map(plain).collect()
    };

    let page = TimelinePage {
        query: &query,
        now: short_time(now, now),
        menus: filters::menus(&query),
        projects: names(|entry| entry.project.as_deref()),
        nodes: names(|entry| entry.node.as_deref()),
        warnings: found.warnings.iter().map(|warning| plain(warning)).collect(),
        picture: Picture::of(&pictured, &selection, &query, now),
        days: days(&found.entries, &query),
        older: found.next.map(|before| query.with("before", &before)),
    };
    let body = render(&page);

    // Every request asks all nodes, and rows should not move while they are read.
    let content =
        PageContent { title: "Timeline".into(), menu: "/timeline", body, is_still: true, ..PageContent::default() };
    app.page(&session, &content)
}

fn local(time: Timestamp, format: &str) -> String {
    time.to_zoned_datetime(TimeZone::system()).strftime(format).to_string()
}

fn days(rows: &[TimelineRow], query: &PageQuery) -> Vec<Day> {
    let mut days: Vec<Day> = Vec::new();
    for line in rows.iter().map(|row| line(row, query)) {
        let date = local(line.time, "%A, %B %-d, %Y");
        match days.last_mut() {
            Some(day) if day.date == date => day.lines.push(line),
            _ => days.push(Day { date, lines: vec![line] }),
        }
    }
    days
}

fn line(row: &TimelineRow, query: &PageQuery) -> Line {
    let entry = &row.entry;
    let (tone, severity) = match entry.severity {
        Severity::Info => ("", ""),
        Severity::Warning => ("warn", "Warning: "),
        Severity::Error => ("bad", "Error: "),
    };
    let places = [("project", &entry.project), ("node", &entry.node)].into_iter().filter_map(|(key, name)| {
        let name = name.as_deref()?;
        Some((format!("{key} {}", plain(name)), filters::link(query, &[(key, name)])))
    });

    Line {
        time: entry.time,
        clock: local(entry.time, "%H:%M:%S"),
        exact: exact(entry.time),
        tone,
        severity,
        kind: entry.kind.name(),
        subject: plain(&entry.subject),
        what: plain(&entry.what),
        cause: entry.cause.as_deref().map(plain_lines),
        user: entry.user.as_deref().map(plain),
        repetitions: (row.count > 1)
            .then(|| format!("{} times until {}", row.count, short_time(row.last_time, entry.time))),
        places: places.collect(),
        log: log_link(entry, row.last_time),
    }
}

/// Returns the page with the log of an entry's moment.
fn log_link(entry: &Entry, time: Timestamp) -> Option<String> {
    let log = entry.log.as_ref()?;
    if let Some(job) = &log.job {
        return Some(format!("/jobs/{}", url_encode(job)));
    }

    let mut pairs = vec![("project", entry.project.clone()), ("service", log.service.clone())];
    match (log.revision, &log.container) {
        (Some(revision), None) => {
            pairs.extend([("revision", Some(revision.to_string())), ("at", Some(time.to_string()))])
        }
        // A container's last lines matter, however long before its end it wrote them.
        (_, Some(container)) => {
            pairs.extend([("container", Some(container.clone())), ("until", shifted(time, LOG_AFTER))])
        }
        (None, None) => pairs.extend([("since", shifted(time, -LOG_BEFORE)), ("until", shifted(time, LOG_AFTER))]),
    }

    let pairs = pairs.into_iter().filter_map(|(key, value)| Some(format!("{key}={}", url_encode(&value?))));
    Some(format!("/logs?{}", pairs.collect::<Vec<_>>().join("&")))
}

fn shifted(time: Timestamp, by: SignedDuration) -> Option<String> {
    Some(time.checked_add(by).ok()?.to_string())
}
