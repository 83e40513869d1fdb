//! `GET /containers/{id}`: one container, on any node: what is wrong with it, and its log.

use std::sync::Arc;

use askama::Template;
use axum::{
    Extension,
    body::Body,
    extract::{Path, State},
    http::Method,
};
use futures_util::StreamExt;
use hoist_api::{
    dto::container::{ContainerInspectResponse, ContainerInspectState},
    error::ApiError,
    history::last_change_of_container,
};
use hoist_proto::{clock::Timestamp, label};

use super::logs::LogLineView as LogLine;
use crate::{
    access::{self, visible_error},
    api::url_encode,
    app::DashboardApp,
    data::{containers, usage_charts},
    frame::{PageContent, PageResult, attachment, render},
    list_query::PageQuery,
    log_lines::{DisplayLogLine, api_timestamp, lines, read},
    session::BrowserSession,
    table::{ActionButton, StatusTone},
    text::{age, bytes, plain, plain_lines},
};

/// The default and the maximum number of log lines on a page.
const DEFAULT_LOG_LINES: usize = 300;
const MAX_LOG_LINES: usize = 5000;
/// The number of context lines on each side of a line, and the maximum age of the earlier ones.
const CONTEXT_LINES: usize = 150;
const CONTEXT_MAX_AGE: jiff::SignedDuration = jiff::SignedDuration::from_mins(10);

/// The header of a container's pages.
#[derive(Template)]
#[template(path = "container_head.html")]
struct ContainerHeader {
    name: String,
    path: String,
    tone: StatusTone,
    state: String,
    detail: String,
    image: String,
    /// `started by anna 5 minutes ago`
    changed: String,
    project: String,
    /// The task that the container runs, and why the task failed.
    task: String,
    trouble: Vec<String>,
    buttons: Vec<ActionButton>,
    is_up: bool,
    /// Whether the container can be removed manually.
    is_free: bool,
    here: &'static str,
}

#[derive(Template)]
#[template(path = "container.html")]
struct ContainerLogPage {
    head: String,
    charts: String,
    id: String,
    name: String,
    lines: Vec<LogLine>,
    /// The time of the last line, after which new ones follow.
    last: String,
    more: String,
    /// Whether the page shows the context of one line instead of the newest lines.
    is_past: bool,
    note: String,
}

#[derive(Template)]
#[template(path = "settings.html")]
struct ContainerSettingsPage {
    head: String,
    groups: Vec<(&'static str, Vec<(String, String)>)>,
}

async fn inspect(app: &DashboardApp, session: &BrowserSession, id: &str) -> Result<ContainerInspectResponse, ApiError> {
    app.api.get(session.peer.clone(), &format!("/containers/{}/json", url_encode(id))).await
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(id): Path<String>,
    wish: PageQuery,
) -> PageResult {
    let found = inspect(&app, &session, &id).await?;
    let head = head(&app, &found, "log").await;
    let count = wish.number("lines").unwrap_or(DEFAULT_LOG_LINES).clamp(1, MAX_LOG_LINES);
    let now = app.state.now();
    let at = wish.text("at").parse::<Timestamp>().ok();
    let read = match at {
        Some(at) => around(&app, &session, &found.id, at).await,
        None => read(&app, &session, &found.id, &format!("tail={count}")).await.map(|lines| (lines, None)),
    };
    // Some logging drivers store nothing locally.
    let (shown, here, note) = match read {
        Ok((lines, here)) => (lines, here, String::new()),
        Err(error) => (Vec::new(), None, error.message),
    };
    let charts = usage_charts::of_container(&app, &found.id, &wish).await;
    let more = if at.is_none() && shown.len() == count && count < MAX_LOG_LINES {
        wish.with("lines", &MAX_LOG_LINES.to_string())
    } else {
        String::new()
    };
    let name = head.name.clone();
    let body = render(&ContainerLogPage {
        head: render(&head),
        charts,
        id: found.id.clone(),
        name: name.clone(),
        last: shown.last().map_or(now, |line| line.time).to_string(),
        lines: shown
            .iter()
            .enumerate()
            .map(|(place, line)| LogLine { is_here: Some(place) == here, ..LogLine::of(line, now) })
            .collect(),
        more,
        is_past: at.is_some(),
        note,
    });
    app.page(&session, &PageContent { title: name, menu: "/containers", body, log: found.id, is_still: at.is_some() })
}

/// Returns the lines around a time, and the index of the line with that time.
async fn around(
    app: &DashboardApp,
    session: &BrowserSession,
    id: &str,
    at: Timestamp,
) -> Result<(Vec<DisplayLogLine>, Option<usize>), ApiError> {
    let from = at.checked_sub(CONTEXT_MAX_AGE).unwrap_or(at);
    let path = format!("/containers/{id}/logs?stdout=1&stderr=1&timestamps=1&since={}", api_timestamp(from));
    let mut log = lines(app.api.send(session.peer.clone(), Method::GET, &path, None).await?);
    let mut shown = std::collections::VecDeque::new();
    let mut after = 0;
    while let Some(line) = log.next().await {
        after += usize::from(line.time > at);
        if after > CONTEXT_LINES {
            break;
        }
        if shown.len() > 2 * CONTEXT_LINES {
            shown.pop_front();
        }
        shown.push_back(line);
    }
    let here = shown.iter().position(|line| line.time >= at);
    Ok((shown.into(), here))
}

/// `GET /containers/{id}/log.txt`: the whole log, as far as it is kept.
pub async fn download(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(id): Path<String>,
) -> PageResult {
    let found = inspect(&app, &session, &id).await?;
    let path = format!("/containers/{}/logs?stdout=1&stderr=1&timestamps=1", found.id);
    let log = lines(app.api.send(session.peer.clone(), Method::GET, &path, None).await?);
    let text = log.map(|line| {
        let mut text = format!("{} ", line.time);
        line.pieces.iter().for_each(|piece| text.push_str(&piece.text));
        text.push('\n');
        Ok::<_, std::convert::Infallible>(text)
    });
    let name = format!("{}.log", found.name.trim_start_matches('/'));
    Ok(attachment("text/plain; charset=utf-8", &name, Body::from_stream(text)))
}

pub async fn settings(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(id): Path<String>,
) -> PageResult {
    let found = inspect(&app, &session, &id).await?;
    let head = head(&app, &found, "settings").await;
    let title = format!("{}: settings", head.name);
    let body = render(&ContainerSettingsPage { head: render(&head), groups: groups(&found, session.may_act()) });
    app.page(&session, &PageContent { title, menu: "/containers", body, ..PageContent::default() })
}

async fn head(app: &DashboardApp, found: &ContainerInspectResponse, here: &'static str) -> ContainerHeader {
    let name = found.name.trim_start_matches('/').to_owned();
    let path = format!("/containers/{}", found.id.get(..12).unwrap_or(&found.id));
    let label = |name: &str| found.config.labels.get(name).cloned().unwrap_or_default();
    // The local engine also records whether the container was stopped manually.
    let own = app.state.engine.inspect(&found.id).await;
    let (tone, state) = own.map_or_else(|_| state(&found.state), |own| containers::state(&own.state));
    let now = app.state.now();
    let since =
        |time: &str| time.parse::<Timestamp>().ok().filter(|time| time.as_second() > 0).map(|time| age(time, now));
    let detail = match (found.state.running, since(&found.state.started_at), since(&found.state.finished_at)) {
        (true, Some(age), _) => format!("for {age}"),
        (false, _, Some(age)) => format!("{age} ago"),
        _ => String::new(),
    };
    let changed = last_change_of_container(&app.state, &found.id).await.map_or_else(String::new, |change| {
        let user = change.user.unwrap_or_default();
        plain(&format!("{} by {user} {} ago", change.what.trim_start_matches("was "), age(change.time, now)))
    });
    let task = label(label::TASK);
    let mut trouble = Vec::new();
    if !found.state.error.is_empty() {
        trouble.push(plain(&visible_error(&found.state.error)));
    }
    if found.state.oom_killed {
        trouble.push("It was killed because it ran out of memory.".to_owned());
    }
    if let Some(check) =
        found.state.health.as_ref().filter(|health| health.status == "unhealthy" && health.failing_streak > 0)
    {
        let output = check
            .log
            .last()
            .filter(|_| !access::only_views())
            .map(|result| plain(result.output.trim_end()))
            .unwrap_or_default();
        trouble.push(format!("Its health check has failed {} times in a row. {output}", check.failing_streak));
    }
    // Without a cluster there is no placement to explain.
    let has_nodes = app.state.member.is_active();
    let status = app.state.member.control().filter(|_| !task.is_empty()).and_then(|control| control.task(&task).ok());
    trouble.extend(status.and_then(|task| task.status.error.as_deref().map(|error| plain(&visible_error(error)))));
    trouble.dedup();
    let button = |text, verb: &str| ActionButton { text, to: name.clone(), path: format!("{path}/{verb}") };
    let buttons = match (found.state.running, found.state.paused) {
        // A job is cancelled as a whole, on its own page.
        _ if !label(label::JOB).is_empty() => Vec::new(),
        (_, true) => vec![button("Resume", "unpause"), button("Stop", "stop")],
        // Its service would replace it at once.
        (true, false) if !task.is_empty() && label(label::PROJECT).is_empty() => vec![button("Restart", "restart")],
        (true, false) => vec![button("Restart", "restart"), button("Stop", "stop"), button("Pause", "pause")],
        (false, false) => vec![button("Start", "start")],
    };
    ContainerHeader {
        tone,
        state,
        detail,
        image: found.config.image.clone(),
        changed,
        project: label(label::PROJECT),
        is_free: task.is_empty(),
        name: containers::short_name(&name, &task).to_owned(),
        task: if has_nodes && !access::is_member() { task } else { String::new() },
        trouble,
        buttons,
        is_up: found.state.running && !found.state.paused && !found.state.restarting,
        here,
        path,
    }
}

fn state(state: &ContainerInspectState) -> (StatusTone, String) {
    let health = state.health.as_ref().map(|health| health.status.as_str());
    match (state.status.as_str(), health) {
        ("running", Some("unhealthy")) => (StatusTone::Bad, "unhealthy".into()),
        ("running", Some("starting")) => (StatusTone::Busy, "starting".into()),
        ("running", _) => (StatusTone::Good, "running".into()),
        ("paused", _) => (StatusTone::Warn, "paused".into()),
        ("restarting", _) => (StatusTone::Bad, format!("restarting ({})", state.exit_code)),
        ("exited", _) if state.exit_code != 0 => (StatusTone::Bad, format!("exited ({})", state.exit_code)),
        ("exited", _) => (StatusTone::Idle, "stopped".into()),
        ("dead", _) => (StatusTone::Bad, "dead".into()),
        (other, _) => (StatusTone::Idle, other.to_owned()),
    }
}

fn groups(found: &ContainerInspectResponse, with_values: bool) -> Vec<(&'static str, Vec<(String, String)>)> {
    let line = |name: &str, value: &str| (name.to_owned(), plain(value));
    // Variables often contain passwords, and commands and labels are filled in from them.
    let secret = |(name, value): (String, String)| (name, if with_values { value } else { "hidden".to_owned() });
    let host = &found.host_config;
    let command: Vec<&str> = std::iter::once(&found.path).chain(&found.args).map(String::as_str).collect();
    let limit = |bytes: i64| if bytes > 0 { self::bytes(bytes.unsigned_abs()) } else { "none".to_owned() };
    let general = vec![
        line("ID", &found.id),
        line("Created", &found.created),
        secret(("Command".to_owned(), plain_lines(&command.join(" ")))),
        line("User", if found.config.user.is_empty() { "root" } else { &found.config.user }),
        line("Working directory", &found.config.working_dir),
        line("Restart policy", &host.restart_policy.name),
        line("Restarts", &found.restart_count.to_string()),
        line("Memory limit", &limit(host.memory)),
        line(
            "CPU limit",
            &match host.nano_cpus {
                0 => "none".to_owned(),
                nanos => format!("{} cores", nanos as f64 / 1e9),
            },
        ),
    ];
    let ports = found.network_settings.ports.iter().map(|(port, bindings)| {
        let places = bindings.iter().flatten().map(|binding| format!("{}:{}", binding.host_ip, binding.host_port));
        let places: Vec<String> = places.collect();
        (port.clone(), if places.is_empty() { "not published".to_owned() } else { places.join(", ") })
    });
    let networks = found.network_settings.networks.iter().map(|(name, end)| line(name, &end.ip_address));
    let mounts = found.mounts.iter().map(|mount| {
        let source = if mount.name.is_empty() { &mount.source } else { &mount.name };
        line(&mount.destination, &format!("{} {source}{}", mount.kind, if mount.rw { "" } else { ", read-only" }))
    });
    let pair = |text: &String| text.split_once('=').map_or_else(|| line(text, ""), |(name, value)| line(name, value));
    let groups = [
        ("General", general),
        ("Ports", ports.collect()),
        ("Networks", networks.collect()),
        ("Mounts", mounts.collect()),
        ("Environment", found.config.env.iter().map(pair).map(secret).collect()),
        ("Labels", found.config.labels.iter().map(|(name, value)| secret(line(name, value))).collect()),
    ];
    groups.into_iter().filter(|(_, lines): &(_, Vec<_>)| !lines.is_empty()).collect()
}
