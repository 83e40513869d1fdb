//! `GET /logs`: finds lines in the logs of all containers, old ones too. Without a text, it shows the newest lines of a
//! project together.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use askama::Template;
use axum::{Extension, extract::State as With};
use hoist_api::dto::log::Found;
use hoist_proto::clock::Timestamp;
use regex::{Regex, RegexBuilder};

use crate::{
    api::part,
    app::App,
    data::containers::{self, One},
    frame::{Page, Shown as Answer, render},
    log_lines,
    session::Session,
    text::{Piece, bytes, clock, count, exact, plain},
    wish::Wish,
};

/// Times to choose from, as the API reads them.
const SPANS: [(&str, &str); 6] = [
    ("", "any time"),
    ("15m", "last 15 minutes"),
    ("1h", "last hour"),
    ("24h", "last day"),
    ("168h", "last week"),
    ("720h", "last 30 days"),
];
const LIMIT: usize = 200;
/// Without a text, this many lines of this many containers are read.
const EACH: usize = 100;
const TOGETHER: usize = 30;
const SOME: usize = 10;
/// A node that does not answer must not hold up the page.
const PATIENCE: Duration = Duration::from_secs(2);

/// A line as pages show it.
pub struct Shown {
    pub time: String,
    pub exact: String,
    pub is_error: bool,
    pub pieces: Vec<Piece>,
    /// The container's name, its page, and this line among its neighbours, where lines of several are shown.
    pub name: String,
    pub path: String,
    pub context: String,
    /// Whether a link leads to this line.
    pub is_here: bool,
}

impl Shown {
    pub fn of(line: &log_lines::Line, now: Timestamp) -> Self {
        Self {
            time: clock(line.time, now),
            exact: exact(line.time),
            is_error: line.is_error,
            pieces: line.pieces.clone(),
            name: String::new(),
            path: String::new(),
            context: String::new(),
            is_here: false,
        }
    }

    /// Adds which container the line is from.
    fn in_container(self, name: &str, id: &str, time: Timestamp) -> Self {
        let path = format!("/containers/{}", id.get(..12).unwrap_or(id));
        let context = format!("{path}?at={}#here", part(&time.to_string()));
        Self { name: name.to_owned(), path, context, ..self }
    }
}

/// Returns the pattern by which the engine has searched: capital letters matter only if there are some.
fn pattern(words: &str, is_regex: bool) -> Option<Regex> {
    let any_case = !is_regex && !words.chars().any(char::is_uppercase);
    let pattern = if is_regex { words.to_owned() } else { regex::escape(words) };
    RegexBuilder::new(&pattern).case_insensitive(any_case).build().ok()
}

/// Divides a line at the places that were searched for.
fn marked(text: &str, pattern: Option<&Regex>) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut add = |class: &str, text: &str| {
        if !text.is_empty() {
            pieces.push(Piece { class: class.to_owned(), text: text.to_owned() });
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
async fn newest(app: &App, session: &Session, containers: &[&One], since: &str) -> Vec<Shown> {
    let now = app.state.now();
    let what = format!("tail={EACH}&since={}", part(since));
    let what = what.as_str();
    let reads = containers.iter().take(TOGETHER).map(|&one| async move {
        // Some logging drivers keep nothing here, and a node may be down.
        let read = tokio::time::timeout(PATIENCE, log_lines::read(app, session, &one.id, what)).await;
        let lines = read.ok().and_then(Result::ok).unwrap_or_default();
        lines.into_iter().map(|line| (line, one)).collect::<Vec<_>>()
    });
    let mut lines: Vec<_> = futures_util::future::join_all(reads).await.into_iter().flatten().collect();
    lines.sort_by_key(|(line, _)| std::cmp::Reverse(line.time));
    lines.truncate(LIMIT);
    lines.iter().map(|(line, one)| Shown::of(line, now).in_container(&one.name, &one.id, line.time)).collect()
}

struct Choice {
    value: String,
    name: String,
    is_chosen: bool,
}

#[derive(Template)]
#[template(path = "logs.html")]
struct Logs<'a> {
    words: &'a str,
    is_regex: bool,
    projects: Vec<Choice>,
    containers: Vec<Choice>,
    spans: Vec<Choice>,
    lines: Vec<Shown>,
    /// What was searched, and whether that was all.
    said: String,
    warnings: Vec<String>,
    problem: String,
}

pub async fn show(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Answer {
    let words = wish.text("q");
    let is_regex = !wish.text("regex").is_empty();
    let mut all = containers::all(&app).await;
    // A link may have a whole id.
    let container = wish.text("container");
    let is_chosen = |one: &One| !one.id.is_empty() && !container.is_empty() && one.id.starts_with(container);
    all.retain(|one| !one.is_past || is_chosen(one));
    let choice = |value: &str, name: &str, chosen: &str| Choice {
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
        Choice { value: id.to_owned(), name: one.name.clone(), is_chosen: is_chosen(one) }
    }));
    let (found, problem) = if words.is_empty() {
        (Found::default(), String::new())
    } else {
        let kind = if is_regex { "regex" } else { "text" };
        let mut path = format!("/hoist/v1/logs?nodes=all&limit={LIMIT}&{kind}={}", part(words));
        for key in ["project", "container", "since"] {
            path.push_str(&format!("&{key}={}", part(wish.text(key))));
        }
        match app.api.get::<Found>(session.peer.clone(), &path).await {
            Ok(found) => (found, String::new()),
            Err(error) => (Found::default(), error.message),
        }
    };
    let now = app.state.now();
    let mut said = String::new();
    let mut lines = Vec::new();
    if words.is_empty() {
        let is_wanted = |one: &&One| {
            one.is_made
                && (wish.text("project").is_empty() || one.project == wish.text("project"))
                && (container.is_empty() || is_chosen(one))
        };
        let mut wanted: Vec<&One> = all.iter().filter(is_wanted).collect();
        if wish.text("project").is_empty() && container.is_empty() {
            // All logs would take too long: some of those that grow are a beginning.
            wanted.retain(|one| one.is_up);
            wanted.truncate(SOME);
        }
        lines = newest(&app, &session, &wanted, wish.text("since")).await;
        if !lines.is_empty() {
            let logs = count(wanted.len().min(TOGETHER), "log");
            said = format!("The newest {} of {logs}, the newest first.", count(lines.len(), "line"));
        }
    } else if problem.is_empty() {
        let searched = format!("{} of {}", bytes(found.bytes), count(found.logs, "log"));
        said = match (found.lines.len(), found.more) {
            (0, false) => format!("Not found in {searched}."),
            (0, true) => format!("Not found in the newest {searched}. Choose a container or a time to search further."),
            (number, false) => format!("{} in {searched}, the newest first.", count(number, "line")),
            (number, true) => format!("The newest {} in {searched}. There may be more.", count(number, "line")),
        };
        let pattern = pattern(words, is_regex);
        lines.extend(found.lines.iter().map(|line| {
            let time = line.time.parse().unwrap_or(now);
            let pieces = marked(&plain(&line.text), pattern.as_ref());
            let read = log_lines::Line { time, is_error: line.stderr, pieces };
            Shown::of(&read, now).in_container(&line.container, &line.id, time)
        }));
    }
    let body = render(&Logs {
        words,
        is_regex,
        projects,
        containers,
        spans: SPANS.iter().map(|(value, name)| choice(value, name, wish.text("since"))).collect(),
        lines,
        said,
        warnings: found.warnings,
        problem,
    });
    app.page(&session, &Page { title: "Logs".into(), menu: "/logs", body, ..Page::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_found_is_marked() {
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
