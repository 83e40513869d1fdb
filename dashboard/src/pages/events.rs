//! `GET /events`: the retained events of all nodes, and who has changed what.

use std::{collections::HashSet, sync::Arc};

use axum::{Extension, extract::State};
use hoist_api::dto::system::{EventActor, EventMessage};
use hoist_api::history::changes_by_users;
use hoist_proto::clock::Timestamp;
use hoist_timeline::{Entry, EntryKind, Severity};

use super::containers::{FilterLink, FilteredListPage};
use crate::{
    api::url_encode,
    app::DashboardApp,
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    log_lines::api_timestamp,
    session::BrowserSession,
    table::{DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    text::{capitalize, exact, plain, short_time},
};

const EVENT_COLUMNS: &[TableColumn] = &[
    column("Time", "short"),
    column("Event", ""),
    column("Object", ""),
    column("By", "short"),
    column("Details", "wide"),
    column("Node", "wide short"),
];

/// Display labels for those of Docker's event names that are hard to understand.
const EVENT_LABELS: [(&str, &str); 14] = [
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

/// Events that accompany every start and exit, and add no information.
const ROUTINE_EVENTS: [&str; 6] = ["connect", "disconnect", "mount", "unmount", "attach", "resize"];

/// A line of the list.
struct EventRow {
    time: Timestamp,
    event: String,
    is_bad: bool,
    is_detail: bool,
    object: TableCell,
    /// The user who caused the event; empty for automatic events.
    by: String,
    details: String,
    node: String,
}

type EventPredicate = fn(&EventRow) -> bool;

const EVENT_FILTERS: [(&str, &str, EventPredicate); 4] = [
    ("Important", "", |line| !line.is_detail),
    ("By people", "people", |line| !line.by.is_empty()),
    ("Trouble", "trouble", |line| line.is_bad),
    ("All", "all", |_| true),
];

fn said(kind: &str, action: &str) -> String {
    let action = EVENT_LABELS.iter().find(|(docker, _)| *docker == action).map_or(action, |(_, ours)| ours);
    format!("{kind} {action}")
}

/// Returns the events of this machine, as other nodes send theirs.
fn own_events(app: &DashboardApp) -> Vec<EventMessage> {
    let mut past = app.state.engine.events().subscribe(Some(Timestamp::UNIX_EPOCH));
    let events = std::iter::from_fn(|| past.next_past()).map(|event| EventMessage {
        kind: event.kind.to_owned(),
        action: event.action.clone(),
        actor: EventActor { id: event.actor.id.clone(), attributes: event.actor.attributes.clone() },
        time_nano: i64::try_from(event.time.as_nanosecond()).unwrap_or_default(),
        ..EventMessage::default()
    });
    events.collect()
}

/// Returns the rows for events, each with its node.
fn happened(events: impl Iterator<Item = (String, EventMessage)>) -> Vec<EventRow> {
    let mut lines = Vec::new();
    // An exit that follows a signal was intentional.
    let mut signalled = HashSet::new();
    // Health checks generate exec events constantly.
    for (node, event) in events.filter(|(_, event)| !event.action.starts_with("exec_")) {
        match event.action.as_str() {
            "kill" => drop(signalled.insert(event.actor.id.clone())),
            "start" => drop(signalled.remove(&event.actor.id)),
            _ => {}
        }
        lines.push(line(&event, signalled.contains(&event.actor.id), node));
    }
    lines
}

fn line(event: &EventMessage, is_wanted: bool, node: String) -> EventRow {
    let detail = |key: &str| event.actor.attributes.get(key).map(String::as_str).unwrap_or_default();
    let name = match detail("name") {
        "" => event.actor.id.as_str(),
        name => name,
    };
    let code = detail("exitCode");
    EventRow {
        time: Timestamp::from_nanosecond(event.time_nano.into()).unwrap_or_default(),
        node,
        event: said(&event.kind, &event.action),
        is_bad: (event.action == "die" && code != "0" && !is_wanted)
            || event.action == "oom"
            || event.action.ends_with("unhealthy"),
        is_detail: ROUTINE_EVENTS.contains(&event.action.as_str()),
        object: match event.kind.as_str() {
            "container" => TableCell::link(plain(name), format!("/containers/{}", event.actor.id)),
            _ => plain(name).into(),
        },
        by: detail("hoist.dashboard").trim_start_matches("by ").to_owned(),
        details: match (code, event.kind.as_str()) {
            ("", "container") => detail("image").to_owned(),
            ("", _) => String::new(),
            (code, _) => format!("exit code {code}"),
        },
    }
}

/// Describes a change made by a user.
fn changed(change: Entry) -> EventRow {
    let (kind, name) = change.subject.split_once(' ').unwrap_or_default();
    let container = change.log.as_ref().and_then(|log| log.container.as_deref());
    let path = match kind {
        _ if change.kind == EntryKind::Deletion => String::new(),
        "container" => format!("/containers/{}", url_encode(container.unwrap_or(name))),
        "project" | "job" if !name.contains(' ') => format!("/{kind}s/{}", url_encode(name)),
        _ => String::new(),
    };
    let (event, object) = match change.what.strip_prefix("was ") {
        Some(done) if !done.contains(' ') && !matches!(kind, "" | "a" | "an" | "the") => {
            (format!("{done} {kind}"), name)
        }
        _ => (change.what.trim_start_matches("was ").to_owned(), change.subject.as_str()),
    };

    EventRow {
        time: change.time,
        event: capitalize(&event),
        is_bad: change.severity > Severity::Info,
        is_detail: false,
        object: TableCell::link(plain(object), path),
        by: change.user.unwrap_or_default(),
        node: change.node.unwrap_or_default(),
        details: change.cause.unwrap_or_default(),
    }
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    let now = app.state.now();
    let others = app.ask_other_nodes::<EventMessage>(&format!("/events?since=1&until={}", api_timestamp(now))).await;
    let own = app.own_name_in_cluster();
    let mut lines = happened(own_events(&app).into_iter().map(|event| (own.clone(), event)).chain(others.answers));
    lines.extend(changes_by_users(&app.state).await.into_iter().map(changed));
    lines.sort_by_key(|line| std::cmp::Reverse(line.time));
    let chosen = wish.text("show");
    let choice = |&(name, key, fits): &(&'static str, &str, EventPredicate)| FilterLink {
        name,
        count: lines.iter().filter(|line| fits(line)).count(),
        link: wish.with("show", key),
        is_chosen: key == chosen,
    };
    let choices = EVENT_FILTERS.iter().map(choice).collect();
    if let Some((_, _, fits)) = EVENT_FILTERS.iter().find(|(_, key, _)| *key == chosen) {
        lines.retain(fits);
    }
    let row = |line: EventRow| TableRow {
        cells: vec![
            TableCell::number(short_time(line.time, now), line.time.as_millisecond() as f64).titled(exact(line.time)),
            if line.is_bad { TableCell::state(StatusTone::Bad, line.event) } else { line.event.into() },
            line.object,
            line.by.into(),
            line.details.into(),
            line.node.into(),
        ],
        buttons: Vec::new(),
    };
    let rows = lines.into_iter().map(row).collect();
    let empty = "Nothing has happened since the daemon started.";
    let table = DataTable { noun: "event", columns: EVENT_COLUMNS, rows, empty }.show(&wish);
    let about = &format!(
        "What has happened since the daemon started, and who has changed what. The timeline goes back further. {}",
        others.note
    );
    let body = render(&FilteredListPage { title: "Events", about, choices, table });
    app.page(&session, &PageContent { title: "Events".into(), menu: "/events", body, ..PageContent::default() })
}
