//! `GET /hoist/v1/logs`: finds lines in the logs of all containers, or of some.
//!
//! Parameters: `text` or `regex`; `project`, `service` and `container` select logs; `since` and `until` the time span;
//! `limit` the number of lines. With `nodes=all`, a manager asks the other nodes too.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use axum::{Json, extract::State as With, http::Uri};
use futures_util::{StreamExt, future::join_all, stream};
use hoist_engine::{Container, ContainerListOptions, ErrorKind, LogEntry, LogSearch, StreamKind};
use hoist_proto::{id::ContainerId, label, spec::Node};

use crate::{
    ApiState,
    dto::log::{LogSearchMatch, LogSearchResponse},
    error::ApiError,
    params::QueryParams,
    proxy::fetch,
    translate::time,
};

/// How long a search may take; slightly less than the timeout for requests to other nodes.
const LOG_SEARCH_TIMEOUT: Duration = Duration::from_secs(4);
const DEFAULT_RESULT_LIMIT: usize = 200;
const MAX_RESULT_LIMIT: usize = 5000;

pub async fn search(
    With(state): With<ApiState>,
    params: QueryParams,
    uri: Uri,
) -> Result<Json<LogSearchResponse>, ApiError> {
    let now = state.now();
    let limit = params.number("limit")?.unwrap_or(DEFAULT_RESULT_LIMIT).clamp(1, MAX_RESULT_LIMIT);
    let deadline = Instant::now() + LOG_SEARCH_TIMEOUT;
    let mut search = match (params.text("text"), params.text("regex")) {
        (Some(text), None) => LogSearch::text(text, limit, deadline)?,
        (None, Some(pattern)) => LogSearch::regex(pattern, limit, deadline)?,
        _ => return Err(ApiError::bad_request("expected either text or regex")),
    };
    (search.since, search.until) = (params.timestamp("since", now)?, params.timestamp("until", now)?);
    let search = Arc::new(search);
    let mut found = here(&state, &params, &search).await?;
    if params.text("nodes") == Some("all") {
        add_others(&state, &mut found, &uri).await?;
        found.lines.sort_by(|a, b| b.time.cmp(&a.time));
    }
    found.more |= found.lines.len() > limit;
    found.lines.truncate(limit);
    Ok(Json(found))
}

/// A container's log.
struct ContainerLogFile {
    id: ContainerId,
    name: String,
    /// When the log was last written; `None` if there is no file.
    written: Option<SystemTime>,
}

/// Searches the logs on this node.
async fn here(state: &ApiState, params: &QueryParams, search: &Arc<LogSearch>) -> Result<LogSearchResponse, ApiError> {
    let labels = [("project", label::PROJECT), ("service", label::SERVICE)];
    let labels = labels.iter().filter_map(|(key, label)| params.text(key).map(|value| format!("{label}={value}")));
    let options = ContainerListOptions { all: true, labels: labels.collect() };
    let log = |container: Container| ContainerLogFile {
        written: std::fs::metadata(&container.paths.log).and_then(|log| log.modified()).ok(),
        id: container.id,
        name: container.name,
    };
    let mut containers = state.engine.summaries(options, log).await;
    if let Some(name) = params.text("container") {
        // A container of another node is not an error here.
        let id = state.engine.resolve(name).ok();
        containers.retain(|container| Some(&container.id) == id.as_ref());
    }
    // Newest first, in case there is not enough time to search all logs.
    containers.sort_by_key(|container| std::cmp::Reverse(container.written));
    let at_once = std::thread::available_parallelism().map_or(2, usize::from);
    let mut found = LogSearchResponse { logs: containers.len(), ..LogSearchResponse::default() };
    let one = |container: ContainerLogFile| {
        let (engine, search) = (state.engine.clone(), search.clone());
        async move {
            let matches = engine.search_log(container.id.as_str(), search).await;
            (container, matches)
        }
    };
    let searches: Vec<_> = containers.into_iter().map(one).collect();
    let mut results = stream::iter(searches).buffer_unordered(at_once);
    while let Some((container, matches)) = results.next().await {
        match matches {
            Ok(matches) => {
                found.bytes += matches.bytes;
                found.more |= !matches.is_complete;
                found.lines.extend(matches.lines.iter().map(|entry| line(&container, entry)));
            }
            // The container was removed in the meantime.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => found.warnings.push(format!("cannot search the log of {}: {error}", container.name)),
        }
    }
    found.lines.sort_by(|a, b| b.time.cmp(&a.time));
    Ok(found)
}

fn line(container: &ContainerLogFile, entry: &LogEntry) -> LogSearchMatch {
    let text = String::from_utf8_lossy(&entry.line);
    LogSearchMatch {
        time: time::nanoseconds(entry.time),
        container: container.name.clone(),
        id: container.id.to_string(),
        node: String::new(),
        stderr: entry.stream == StreamKind::Stderr,
        text: text.strip_suffix('\n').unwrap_or(&text).to_owned(),
    }
}

/// Adds the lines of the other nodes, and a warning for each node that does not answer.
async fn add_others(state: &ApiState, found: &mut LogSearchResponse, uri: &Uri) -> Result<(), ApiError> {
    if !state.member.is_active() {
        return Ok(());
    }
    let (own, nodes) = (state.member.node(), state.control()?.nodes());
    let (here, others): (Vec<Node>, Vec<Node>) = nodes.into_iter().partition(|node| own.as_ref() == Some(&node.id));
    let call = |lines: &mut [LogSearchMatch], node: &Node| {
        lines.iter_mut().for_each(|line| line.node = node.display_name().to_owned())
    };
    here.iter().for_each(|node| call(&mut found.lines, node));
    let query = uri.query().unwrap_or_default().replace("nodes=all", "nodes=");
    let path = format!("/hoist/v1/logs?{query}");
    let answers = join_all(others.iter().map(|node| fetch::json::<LogSearchResponse>(state, node, &path))).await;
    for (node, answer) in others.iter().zip(answers) {
        match answer {
            Ok(mut theirs) => {
                call(&mut theirs.lines, node);
                found.lines.append(&mut theirs.lines);
                found.warnings.append(&mut theirs.warnings);
                (found.logs, found.bytes) = (found.logs + theirs.logs, found.bytes + theirs.bytes);
                found.more |= theirs.more;
            }
            Err(why) => found.warnings.push(format!("cannot search the logs on node {}: {why}", node.display_name())),
        }
    }
    Ok(())
}
