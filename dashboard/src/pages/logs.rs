//! `GET /logs`: finds lines in the logs of all containers, old ones too. Without a text, it shows the newest lines of a
//! project together.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use askama::Template;
use axum::{Extension, extract::State as With};
use hoist_api::dto::log::LogSearchResponse;
use hoist_proto::clock::Timestamp;
use regex::{Regex, RegexBuilder};

use crate::{
    api::url_encode,
    app::DashboardApp,
    data::containers::{self, ContainerRow},
    frame::{PageContent, PageResult as Answer, render},
    list_query::PageQuery,
    log_lines,
    log_style::readable,
    session::BrowserSession,
    text::{StyledSpan, boundary, bytes, count, exact, plain, short_time},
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
const MAX_RESULT_LINES: usize = 200;
const MATCH_CONTEXT_BYTES: usize = 300;
/// Without a search text: the lines read per container, and the maximum number of containers with and without a filter.
const LINES_PER_CONTAINER: usize = 100;
const MAX_MERGED_CONTAINERS: usize = 30;
const MAX_UNFILTERED_CONTAINERS: usize = 10;
/// The timeout for reading a log, so that an unresponsive node does not delay the page.
const LOG_READ_TIMEOUT: Duration = Duration::from_secs(2);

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
    fn in_container(self, name: &str, id: &str, time: Timestamp) -> Self {
        let path = format!("/containers/{}", id.get(..12).unwrap_or(id));
        let context = format!("{path}?at={}#here", url_encode(&time.to_string()));
        Self { name: name.to_owned(), path, context, ..self }
    }
}

/// Returns the pattern that the engine searched with: it is case-sensitive only if it contains capital letters.
fn pattern(words: &str, is_regex: bool) -> Option<Regex> {
    let any_case = !is_regex && !words.chars().any(char::is_uppercase);
    let pattern = if is_regex { words.to_owned() } else { regex::escape(words) };
    RegexBuilder::new(&pattern).case_insensitive(any_case).build().ok()
}

/// Returns the part of a long line around its first match.
fn around_match(text: String, pattern: Option<&Regex>) -> String {
    let start = pattern.and_then(|pattern| pattern.find(&text)).map_or(0, |found| found.start());
    let [from, to] =
        [start.saturating_sub(MATCH_CONTEXT_BYTES), start + MATCH_CONTEXT_BYTES].map(|at| boundary(&text, at));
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

/// Returns the newest lines of some containers, the newest first.
async fn newest(
    app: &DashboardApp,
    session: &BrowserSession,
    containers: &[&ContainerRow],
    since: &str,
) -> Vec<LogLineView> {
    let now = app.state.now();
    let what = format!("tail={LINES_PER_CONTAINER}&since={}", url_encode(since));
    let what = what.as_str();
    let reads = containers.iter().take(MAX_MERGED_CONTAINERS).map(|&one| async move {
        // Some logging drivers store nothing locally, and a node may be down.
        let read = tokio::time::timeout(LOG_READ_TIMEOUT, log_lines::read(app, session, &one.id, what)).await;
        let lines = read.ok().and_then(Result::ok).unwrap_or_default();
        lines.into_iter().map(|line| (line, one)).collect::<Vec<_>>()
    });
    let mut lines: Vec<_> = futures_util::future::join_all(reads).await.into_iter().flatten().collect();
    lines.sort_by_key(|(line, _)| std::cmp::Reverse(line.time));
    lines.truncate(MAX_RESULT_LINES);
    lines.iter().map(|(line, one)| LogLineView::of(line, now).in_container(&one.name, &one.id, line.time)).collect()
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
    lines: Vec<LogLineView>,
    /// A summary of what was searched, and whether the search was complete.
    said: String,
    warnings: Vec<String>,
    problem: String,
}

pub async fn show(
    With(app): With<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> Answer {
    let words = wish.text("q");
    let is_regex = !wish.text("regex").is_empty();
    let mut all = containers::all(&app).await;
    // A link may contain a full ID.
    let container = wish.text("container");
    let is_chosen = |one: &ContainerRow| !one.id.is_empty() && !container.is_empty() && one.id.starts_with(container);
    all.retain(|one| !one.is_past || is_chosen(one));
    let choice = |value: &str, name: &str, chosen: &str| SelectOption {
        value: value.to_owned(),
        name: name.to_owned(),
        is_chosen: value == chosen,
    };
    let mut projects = vec![choice("", "all projects", wish.text("project"))];
    let names: BTreeSet<&str> = all.iter().map(|one| one.project.as_str()).filter(|name| !name.is_empty()).collect();
    projects.extend(names.into_iter().map(|name| choice(name, name, wish.text("project"))));
    let mut containers = vec![choice("", "all containers", container)];
    containers.extend(all.iter().filter(|one| one.is_made).map(|one| {
        let id = one.id.get(..12).unwrap_or(&one.id);
        SelectOption { value: id.to_owned(), name: one.name.clone(), is_chosen: is_chosen(one) }
    }));
    let (found, problem) = if words.is_empty() {
        (LogSearchResponse::default(), String::new())
    } else {
        let kind = if is_regex { "regex" } else { "text" };
        let mut path = format!("/hoist/v1/logs?nodes=all&limit={MAX_RESULT_LINES}&{kind}={}", url_encode(words));
        for key in ["project", "container", "since"] {
            path.push_str(&format!("&{key}={}", url_encode(wish.text(key))));
        }
        match app.api.get::<LogSearchResponse>(session.peer.clone(), &path).await {
            Ok(found) => (found, String::new()),
            Err(error) => (LogSearchResponse::default(), error.message),
        }
    };
    let now = app.state.now();
    let mut said = String::new();
    let mut lines = Vec::new();
    if words.is_empty() {
        let is_wanted = |one: &&ContainerRow| {
            one.is_made
                && (wish.text("project").is_empty() || one.project == wish.text("project"))
                && (container.is_empty() || is_chosen(one))
        };
        let mut wanted: Vec<&ContainerRow> = all.iter().filter(is_wanted).collect();
        if wish.text("project").is_empty() && container.is_empty() {
            // Reading all logs would take too long, so start with a few running containers.
            wanted.retain(|one| one.is_up);
            wanted.truncate(MAX_UNFILTERED_CONTAINERS);
        }
        lines = newest(&app, &session, &wanted, wish.text("since")).await;
        if !lines.is_empty() {
            let logs = count(wanted.len().min(MAX_MERGED_CONTAINERS), "log");
            said = format!("The newest {} of {logs}, newest first.", count(lines.len(), "line"));
        }
    } else if problem.is_empty() {
        let searched = format!("{} of {}", bytes(found.bytes), count(found.logs, "log"));
        said = match (found.lines.len(), found.more) {
            (0, false) => format!("Not found in {searched}."),
            (0, true) => format!("Not found in the newest {searched}. Choose a container or a time to search further."),
            (number, false) => format!("{} in {searched}, newest first.", count(number, "line")),
            (number, true) => format!("The newest {} in {searched}. There may be more.", count(number, "line")),
        };
        let pattern = pattern(words, is_regex);
        lines.extend(found.lines.iter().map(|line| {
            let time = line.time.parse().unwrap_or(now);
            let pieces = marked(&around_match(plain(&line.text), pattern.as_ref()), pattern.as_ref());
            let read = log_lines::DisplayLogLine { time, is_error: line.stderr, pieces };
            LogLineView::of(&read, now).in_container(&line.container, &line.id, time)
        }));
    }
    let body = render(&LogSearchPage {
        words,
        is_regex,
        projects,
        containers,
        spans: TIME_RANGES.iter().map(|(value, name)| choice(value, name, wish.text("since"))).collect(),
        lines,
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
