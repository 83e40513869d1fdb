//! `GET /hoist/v1/logs`: finds lines in the logs of all containers, or of some.
//!
//! Parameters: `text` or `regex`; `project`, `service` and `container` select logs; `since` and `until` the time span;
//! `limit` the number of lines. With `nodes=all`, a manager asks the other nodes too. The logs of removed containers are
//! included. A `revision` is always searched on all nodes.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use axum::{Json, extract::State, http::Uri};
use futures_util::{StreamExt, future::join_all, stream};
use hoist_engine::{
    Container, ContainerListOptions, ErrorKind, FinishedJobs, LogEntry, LogSearch, LogSelection, StreamKind,
};
use hoist_proto::{id::ContainerId, label, spec::Node};

use crate::{
    ApiState,
    dto::log::{LogHistoryItem, LogSearchMatch, LogSearchResponse},
    error::ApiError,
    log_history::{self, HistoryQuery, HistoryReader},
    params::QueryParams,
    proxy::fetch,
    translate::time,
};

/// How long a search may take; slightly less than the timeout for requests to other nodes.
const LOG_SEARCH_TIMEOUT: Duration = Duration::from_secs(4);
/// A revision is read from its beginning, so its newest lines come last.
const REVISION_SEARCH_TIMEOUT: Duration = Duration::from_secs(20);
const DEFAULT_RESULT_LIMIT: usize = 200;
const MAX_RESULT_LIMIT: usize = 5000;

pub async fn search(
    State(state): State<ApiState>,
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
    if params.text("revision").is_some() {
        return Ok(Json(in_revision(state, &params, &search).await?));
    }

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
    is_removed: bool,
}

/// Returns the selected logs on this node.
async fn select(state: &ApiState, params: &QueryParams, search: &LogSearch) -> Result<Vec<ContainerLogFile>, ApiError> {
    let labels = [("project", label::PROJECT), ("service", label::SERVICE)];
    let labels = labels.iter().filter_map(|(key, label)| params.text(key).map(|value| format!("{label}={value}")));
    let options = ContainerListOptions { all: true, labels: labels.collect() };
    let log = |container: Container| ContainerLogFile {
        written: std::fs::metadata(&container.paths.log).and_then(|log| log.modified()).ok(),
        id: container.id,
        name: container.name,
        is_removed: false,
    };
    let mut containers = state.engine.summaries(options, FinishedJobs::Include, log).await;
    if let Some(name) = params.text("container") {
        // A container of another node is not an error here.
        let id = state.engine.resolve(name).ok();
        containers.retain(|container| Some(&container.id) == id.as_ref());
    }

    let selection = LogSelection { existing_since: search.since, ..log_history::selection(params)? };
    let of_services = state.engine.service_logs(selection).await;
    containers.extend(of_services.into_iter().map(|log| ContainerLogFile {
        written: log.removed.or(log.written).and_then(|time| SystemTime::try_from(time).ok()),
        id: log.id,
        name: log.container,
        is_removed: log.removed.is_some(),
    }));

    containers.sort_by(|a, b| a.id.cmp(&b.id));
    containers.dedup_by(|a, b| a.id == b.id);
    Ok(containers)
}

/// Searches the lines of a revision.
async fn in_revision(state: ApiState, params: &QueryParams, search: &LogSearch) -> Result<LogSearchResponse, ApiError> {
    let mut query = HistoryQuery::of(params, state.now())?;
    query.grep = Some(search.pattern().to_owned()).filter(|pattern| pattern != "^");
    query.tail = Some(search.limit + 1);
    query.follow = false;

    let is_cluster = state.member.is_active();
    let items = HistoryReader::open(state, query).await?.items();
    let deadline = Instant::now() + REVISION_SEARCH_TIMEOUT;
    let mut items = std::pin::pin!(items.take_until(tokio::time::sleep_until(deadline.into())));

    let mut found = LogSearchResponse { more: true, ..LogSearchResponse::default() };
    let mut sources = Vec::new();
    let mut newest = VecDeque::new();
    while let Some(item) = items.next().await {
        match item {
            LogHistoryItem::Source(source) => sources.push(source),
            LogHistoryItem::Line(line) => newest.push_front(line),
            LogHistoryItem::Warning(text) | LogHistoryItem::Missing(text) => found.warnings.push(text),
            LogHistoryItem::End {} => found.more = newest.len() > search.limit,
        }
        newest.truncate(search.limit + 1);
    }

    if found.more && Instant::now() >= deadline {
        found.warnings.push("the search timed out before the revision's newest lines; choose a shorter time".into());
    }

    found.logs = sources.len();
    found.bytes = sources.iter().map(|source| source.bytes).sum();
    for line in newest.into_iter().take(search.limit) {
        found.lines.extend(sources.get(line.source).map(|source| LogSearchMatch {
            time: time::nanoseconds(line.time),
            container: source.container.clone(),
            id: source.id.clone(),
            node: if is_cluster { source.node.clone() } else { String::new() },
            removed: source.removed,
            stderr: line.stderr,
            text: line.text,
        }));
    }
    Ok(found)
}

/// Searches the logs on this node.
async fn here(state: &ApiState, params: &QueryParams, search: &Arc<LogSearch>) -> Result<LogSearchResponse, ApiError> {
    let mut containers = select(state, params, search).await?;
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
                found.lines.extend(matches.lines.iter().rev().map(|entry| line(&container, entry)));
                found.lines.sort_by(|a, b| b.time.cmp(&a.time));
                // One more shows that the limit was reached.
                found.lines.truncate(search.limit + 1);
            }
            // The container was removed in the meantime.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => found.warnings.push(format!("cannot search the log of {}: {error}", container.name)),
        }
    }
    Ok(found)
}

fn line(container: &ContainerLogFile, entry: &LogEntry) -> LogSearchMatch {
    let text = String::from_utf8_lossy(&entry.line);
    LogSearchMatch {
        time: time::nanoseconds(entry.time),
        container: container.name.clone(),
        id: container.id.to_string(),
        node: String::new(),
        removed: container.is_removed,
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
