//! `GET /events`: what has happened on this machine, and who has changed what, as far as it is remembered.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use axum::{Extension, extract::State as With};
use hoist_api::history::Change;
use hoist_engine::Event;
use hoist_proto::clock::Timestamp;

use super::containers::{Choice, List};
use crate::{
    app::App,
    frame::{Page, Shown, render},
    session::Session,
    table::{Cell, Column, Row, Table, Tone, column},
    text::{clock, exact, first_large, plain},
    wish::Wish,
};

const COLUMNS: &[Column] = &[
    column("Time", "short"),
    column("Event", ""),
    column("Object", ""),
    column("By", "short"),
    column("Details", "wide"),
];

/// Docker's words for events, where people would use others.
const WORDS: [(&str, &str); 14] = [
    ("create", "created"),
    ("start", "started"),
    ("restart", "restarted"),
    ("stop", "stopped"),
    ("die", "exited"),
    ("kill", "got a signal"),
    ("destroy", "removed"),
    ("oom", "out of memory"),
    ("connect", "joined"),
    ("disconnect", "left"),
    ("mount", "mounted"),
    ("unmount", "unmounted"),
    ("health_status: healthy", "healthy"),
    ("health_status: unhealthy", "unhealthy"),
];

/// Parts of every start and end, which say nothing new.
const DETAILS: [&str; 6] = ["connect", "disconnect", "mount", "unmount", "attach", "resize"];

/// A line of the list.
struct Line {
    time: Timestamp,
    event: String,
    is_bad: bool,
    is_detail: bool,
    object: Cell,
    /// The person who did it; empty for what happened by itself.
    by: String,
    details: String,
}

type Fits = fn(&Line) -> bool;

const CHOICES: [(&str, &str, Fits); 4] = [
    ("Most", "", |line| !line.is_detail),
    ("By people", "people", |line| !line.by.is_empty()),
    ("Trouble", "trouble", |line| line.is_bad),
    ("All", "all", |_| true),
];

fn said(kind: &str, action: &str) -> String {
    let action = WORDS.iter().find(|(docker, _)| *docker == action).map_or(action, |(_, ours)| ours);
    format!("{kind} {action}")
}

/// Returns the events of the engine, and the names of their containers by id.
fn happened(app: &App) -> (Vec<Line>, HashMap<String, String>) {
    let mut past = app.state.engine.events().subscribe(Some(Timestamp::UNIX_EPOCH));
    let (mut lines, mut names) = (Vec::new(), HashMap::new());
    // What ends after a signal was ended on purpose.
    let mut signalled = HashSet::new();
    while let Some(event) = past.next_past() {
        // Health checks run processes all the time.
        if event.action.starts_with("exec_") {
            continue;
        }
        match event.action.as_str() {
            "kill" => drop(signalled.insert(event.actor.id.clone())),
            "start" => drop(signalled.remove(&event.actor.id)),
            _ => {}
        }
        if let ("container", Some(name)) = (event.kind, event.actor.attributes.get("name")) {
            names.insert(event.actor.id.clone(), name.clone());
        }
        lines.push(line(&event, signalled.contains(&event.actor.id)));
    }
    (lines, names)
}

fn line(event: &Event, is_wanted: bool) -> Line {
    let detail = |key: &str| event.actor.attributes.get(key).map(String::as_str).unwrap_or_default();
    let name = match detail("name") {
        "" => event.actor.id.as_str(),
        name => name,
    };
    let code = detail("exitCode");
    Line {
        time: event.time,
        event: said(event.kind, &event.action),
        is_bad: (event.action == "die" && code != "0" && !is_wanted)
            || event.action == "oom"
            || event.action.ends_with("unhealthy"),
        is_detail: DETAILS.contains(&event.action.as_str()),
        object: match event.kind {
            "container" => Cell::link(plain(name), format!("/containers/{}", event.actor.id)),
            _ => plain(name).into(),
        },
        by: detail("hoist.dashboard").trim_start_matches("by ").to_owned(),
        details: match (code, event.kind) {
            ("", "container") => detail("image").to_owned(),
            ("", _) => String::new(),
            (code, _) => format!("exit code {code}"),
        },
    }
}

/// Describes what a person has changed.
fn changed(change: &Change, names: &HashMap<String, String>) -> Line {
    let what = &change.what;
    let name = names.get(&what.name).unwrap_or(&what.name);
    let path = match what.kind {
        "container" if what.done != "removed" => format!("/containers/{}", what.name),
        "project" => format!("/projects/{}", what.name),
        "job" => format!("/jobs/{}", what.name),
        _ => String::new(),
    };
    let is_named = !name.is_empty();
    Line {
        time: change.time,
        event: first_large(&format!("{} {}", what.done, what.kind)),
        is_bad: false,
        is_detail: false,
        object: Cell::link(plain(name), if is_named { path } else { String::new() }),
        by: change.peer.name(),
        details: String::new(),
    }
}

pub async fn show(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Shown {
    let now = app.state.now();
    let (mut lines, names) = happened(&app);
    lines.extend(app.state.history.changes().iter().map(|change| changed(change, &names)));
    lines.sort_by_key(|line| std::cmp::Reverse(line.time));
    let chosen = wish.text("show");
    let choice = |&(name, key, fits): &(&'static str, &str, Fits)| Choice {
        name,
        count: lines.iter().filter(|line| fits(line)).count(),
        link: wish.with("show", key),
        is_chosen: key == chosen,
    };
    let choices = CHOICES.iter().map(choice).collect();
    if let Some((_, _, fits)) = CHOICES.iter().find(|(_, key, _)| *key == chosen) {
        lines.retain(fits);
    }
    let row = |line: Line| Row {
        cells: vec![
            Cell::number(clock(line.time, now), line.time.as_millisecond() as f64).titled(exact(line.time)),
            if line.is_bad { Cell::state(Tone::Bad, line.event) } else { line.event.into() },
            line.object,
            line.by.into(),
            line.details.into(),
        ],
        buttons: Vec::new(),
    };
    let rows = lines.into_iter().map(row).collect();
    let empty = "Nothing has happened since the daemon started.";
    let table = Table { noun: "event", columns: COLUMNS, rows, empty }.show(&wish);
    let about = "What has happened on this machine since the daemon started, and who has changed what.";
    let body = render(&List { title: "Events", about, choices, table });
    app.page(&session, &Page { title: "Events".into(), menu: "/events", body, ..Page::default() })
}
