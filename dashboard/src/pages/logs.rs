//! `GET /logs`: finds lines in the logs of all containers, removed ones too. Without a text, it shows the newest lines
//! that the other parameters select.

mod of_projects;

use std::{collections::BTreeSet, sync::Arc};

use askama::Template;
use axum::{Extension, extract::State};
use hoist_api::dto::log::{LogSearchMatch, LogSearchResponse};
use hoist_engine::FinishedJobs;
use hoist_proto::{clock::Timestamp, id::ContainerId};
use regex::Regex;

use crate::{
    access,
    api::url_encode,
    app::DashboardApp,
    data::containers::{self, ContainerRow},
    frame::{PageContent, PageResult as Answer, render},
    list_query::PageQuery,
    log_lines,
    log_style::readable,
    session::BrowserSession,
    text::{StyledSpan, bytes, coloured, count, exact, plain, short_time},
};

/// The selectable time ranges, in the API's format.
const TIME_RANGES: [(&str, &str); 6] = [
    ("", "any time"),
    ("15m", "last 15 minutes"),
    ("1h", "last hour"),
    ("24h", "last day"),
    ("168h", "last week"),
    ("720h", "last 30 days"),
];
const DEFAULT_RESULT_LINES: usize = 200;
const MAX_RESULT_LINES: usize = 5000;
const MAX_LINE_BYTES: usize = 16 << 10;
const MATCH_CONTEXT_BYTES: usize = 300;
/// The parameters that select lines, under the same names in the API.
const FILTERS: [&str; 7] = ["project", "service", "revision", "at", "container", "since", "until"];
/// Those that only links set, with their descriptions.
const LINK_FILTERS: [(&str, &str); 3] = [("service", "Service"), ("revision", "Revision"), ("until", "Until")];

/// A line as pages show it.
pub struct LogLineView {
    pub time: String,
    pub exact: String,
    pub is_error: bool,
    pub pieces: Vec<StyledSpan>,
    /// The container's name, its page, and the link to this line in context, for lists with several containers.
    pub name: String,
    pub path: String,
    pub context: String,
    /// Whether a link leads to this line.
    pub is_here: bool,
}

impl LogLineView {
    pub fn of(line: &log_lines::DisplayLogLine, now: Timestamp) -> Self {
        Self {
            time: short_time(line.time, now),
            exact: exact(line.time),
            is_error: line.is_error,
            pieces: readable(&line.pieces),
            name: String::new(),
            path: String::new(),
            context: String::new(),
            is_here: false,
        }
    }

    /// Adds the container that the line came from.
    fn in_container(self, line: &LogSearchMatch, time: Timestamp) -> Self {
        let id = line.id.get(..12).unwrap_or(&line.id);
        let time = url_encode(&time.to_string());

        // A removed container has no page of its own.
        let path = if line.removed { format!("/logs?container={id}") } else { format!("/containers/{id}") };
        let context = if line.removed { format!("{path}&until={time}") } else { format!("{path}?at={time}#here") };
        let name = if line.removed { format!("{} (removed)", line.container) } else { line.container.clone() };
        Self { name, path, context, ..self }
    }
}

/// Returns the pattern that the engine searched with: it is case-sensitive only if it contains capital letters.
fn expression(words: &str, is_regex: bool) -> String {
    if is_regex {
        return words.to_owned();
    }

    let flags = if words.chars().any(char::is_uppercase) { "" } else { "(?i)" };
    format!("{flags}{}", regex::escape(words))
}

fn pattern(words: &str, is_regex: bool) -> Option<Regex> {
    Regex::new(&expression(words, is_regex)).ok()
}

/// Returns the part of a long line around its first match.
fn around_match(text: String, pattern: Option<&Regex>) -> String {
    let start = pattern.and_then(|pattern| pattern.find(&text)).map_or(0, |found| found.start());
    let [from, to] =
        [start.saturating_sub(MATCH_CONTEXT_BYTES), start + MATCH_CONTEXT_BYTES].map(|at| text.floor_char_boundary(at));
    let cut = |is_cut: bool| if is_cut { "…" } else { "" };
    format!("{}{}{}", cut(from > 0), &text[from..to], cut(to < text.len()))
}

/// Splits a line at the search matches.
fn marked(text: &str, pattern: Option<&Regex>) -> Vec<StyledSpan> {
    let mut pieces = Vec::new();
    let mut add = |class: &str, text: &str| {
        if !text.is_empty() {
            pieces.push(StyledSpan { class: class.to_owned(), text: text.to_owned() });
        }
    };
    let mut from = 0;
    for found in pattern.into_iter().flat_map(|pattern| pattern.find_iter(text)) {
        if found.is_empty() {
            continue;
        }
        add("", &text[from..found.start()]);
        add("mark", found.as_str());
        from = found.end();
    }
    add("", &text[from..]);
    pieces
}

fn line_view(line: &LogSearchMatch, pattern: Option<&Regex>, now: Timestamp) -> LogLineView {
    let time = line.time.parse().unwrap_or(now);
    let pieces = match pattern {
        Some(_) => marked(&around_match(plain(&line.text), pattern), pattern),
        None if line.text.len() > MAX_LINE_BYTES => {
            coloured(&format!("{}…", &line.text[..line.text.floor_char_boundary(MAX_LINE_BYTES)]))
        }
        None => coloured(&line.text),
    };
    LogLineView::of(&log_lines::DisplayLogLine { time, is_error: line.stderr, pieces }, now).in_container(line, time)
}

/// A filter that a link has set.
struct LinkFilter {
    key: &'static str,
    value: String,
    text: String,
    /// The same page without it.
    without: String,
}

struct SelectOption {
    value: String,
    name: String,
    is_chosen: bool,
}

#[derive(Template)]
#[template(path = "logs.html")]
struct LogSearchPage<'a> {
    words: &'a str,
    is_regex: bool,
    projects: Vec<SelectOption>,
    containers: Vec<SelectOption>,
    spans: Vec<SelectOption>,
    filters: Vec<LinkFilter>,
    /// Chooses among revisions with the same number.
    at: &'a str,
    lines: Vec<LogLineView>,
    /// The link to the lines before these, if there may be any.
    older: Option<String>,
    /// A summary of what was searched, and whether the search was complete.
    said: String,
    warnings: Vec<String>,
    problem: String,
}

/// Returns the options of a list. A link may have chosen a value that is not among them, such as a project that is down.
fn options<'a>(known: impl IntoIterator<Item = (&'a str, &'a str)>, chosen: &str) -> Vec<SelectOption> {
    let option = |value: &str, name: String| SelectOption { value: value.to_owned(), name, is_chosen: value == chosen };
    let mut all: Vec<SelectOption> = known.into_iter().map(|(value, name)| option(value, name.to_owned())).collect();

    if !all.iter().any(|option| option.is_chosen) {
        let name = chosen
            .parse()
            .map_or_else(|_| chosen.to_owned(), |time| format!("since {}", short_time(time, Timestamp::now())));
        all.push(option(chosen, name));
    }
    all
}

fn container_options(all: &[ContainerRow], chosen: &str) -> Vec<SelectOption> {
    // A link may contain a full id.
    let chosen = if chosen.parse::<ContainerId>().is_ok() { chosen.get(..12).unwrap_or(chosen) } else { chosen };
    let listed =
        all.iter().filter(|one| one.is_made && (!one.is_past || !chosen.is_empty() && one.id.starts_with(chosen)));
    let known = listed.map(|one| (one.id.get(..12).unwrap_or(&one.id), one.name.as_str()));

    options([("", "all containers")].into_iter().chain(known), chosen)
}

fn link_filters(query: &PageQuery) -> Vec<LinkFilter> {
    let given = LINK_FILTERS.into_iter().filter(|(key, _)| !query.text(key).is_empty());
    let filters = given.map(|(key, name)| {
        let value = query.text(key).to_owned();
        let text = format!("{name} {}", value.parse().map_or_else(|_| value.clone(), exact));
        LinkFilter { key, value, text, without: query.with(key, "") }
    });
    filters.collect()
}

fn summary(found: &LogSearchResponse, is_search: bool) -> String {
    let lines = count(found.lines.len(), "line");
    let logs = count(found.logs, "log");
    let searched = format!("{} of {logs}", bytes(found.bytes));

    match (found.lines.len(), found.more) {
        (0, false) if !is_search => String::new(),
        (1.., _) if !is_search => format!("The newest {lines} of {logs}, newest first."),
        (0, false) => format!("Not found in {searched}."),
        (0, true) => format!("Not found in the newest {searched}. Choose a container or a time to search further."),
        (_, false) => format!("{lines} in {searched}, newest first."),
        (_, true) => format!("The newest {lines} in {searched}. There may be more."),
    }
}

fn older_link(query: &PageQuery, found: &LogSearchResponse) -> Option<String> {
    let [newest, .., oldest] = &found.lines[..] else { return None };
    let time: Timestamp = oldest.time.parse().ok().filter(|_| found.more)?;

    // Lines that were written at once have the same time, so pages overlap, and one that has only such lines grows.
    if newest.time == oldest.time {
        return (found.lines.len() < MAX_RESULT_LINES).then(|| query.with("limit", &MAX_RESULT_LINES.to_string()));
    }
    Some(query.with("until", &time.to_string()))
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    query: PageQuery,
) -> Answer {
    let words = query.text("q");
    let is_search = !words.is_empty();
    let is_regex = !query.text("regex").is_empty();

    let limit = query.number("limit").unwrap_or(DEFAULT_RESULT_LINES);
    let answer = if access::is_member() {
        let pattern = if is_search { expression(words, is_regex) } else { String::new() };
        of_projects::search(&app, &session, &query, &pattern, limit.clamp(1, MAX_RESULT_LINES)).await
    } else {
        let kind = if is_search && !is_regex { "text" } else { "regex" };
        let wanted = url_encode(if is_search { words } else { "^" });
        let filters = FILTERS.map(|key| format!("&{key}={}", url_encode(query.text(key)))).concat();
        let path = format!("/hoist/v1/logs?nodes=all&limit={limit}&{kind}={wanted}{filters}");
        app.api.get::<LogSearchResponse>(session.peer.clone(), &path).await
    };

    let said = answer.as_ref().map(|found| summary(found, is_search)).unwrap_or_default();
    let problem = answer.as_ref().err().map(|error| error.message.clone()).unwrap_or_default();
    let found = answer.unwrap_or_default();

    let all = containers::all(&app, FinishedJobs::Include).await;
    let projects: BTreeSet<&str> = all.iter().map(|one| one.project.as_str()).filter(|name| !name.is_empty()).collect();
    let projects = [("", "all projects")].into_iter().chain(projects.iter().copied().zip(projects.iter().copied()));

    let now = app.state.now();
    let pattern = pattern(words, is_regex).filter(|_| is_search);
    let body = render(&LogSearchPage {
        words,
        is_regex,
        projects: options(projects, query.text("project")),
        containers: container_options(&all, query.text("container")),
        spans: options(TIME_RANGES, query.text("since")),
        filters: link_filters(&query),
        at: query.text("at"),
        lines: found.lines.iter().map(|line| line_view(line, pattern.as_ref(), now)).collect(),
        older: older_link(&query, &found),
        said,
        warnings: found.warnings,
        problem,
    });
    app.page(&session, &PageContent { title: "Logs".into(), menu: "/logs", body, ..PageContent::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_matches_are_highlighted() {
        let shown = |text: &str, words: &str, is_regex: bool| {
            let pieces = marked(text, pattern(words, is_regex).as_ref()).into_iter();
            let pieces = pieces.map(|piece| format!("{}|{}", piece.class, piece.text));
            pieces.collect::<Vec<_>>()
        };
        assert_eq!(shown("a Disk (1) is full", "disk (1)", false), ["|a ", "mark|Disk (1)", "| is full"]);
        assert_eq!(shown("disks", "Disk", false), ["|disks"]);
        assert_eq!(shown("ab1", r"\d*", true), ["|ab", "mark|1"]);
    }
}
