//! Searches the logs for a member. The API's search covers a whole node and is for admins, so this reads the log history of
//! each project.

use std::{cmp::Reverse, collections::VecDeque, time::Duration};

use axum::http::{Method, StatusCode};
use futures_util::StreamExt;
use hoist_api::{
    dto::log::{LogHistoryItem, LogSearchMatch, LogSearchResponse},
    error::ApiError,
};
use hoist_proto::{clock::Timestamp, spec::ProjectRole};
use hoist_toolbox::json;
use tokio::time::Instant;

use super::FILTERS;
use crate::{access, api::url_encode, app::DashboardApp, list_query::PageQuery, session::BrowserSession};

const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the newest lines that match `pattern`, in the query's project or else in all that the user may view.
pub(super) async fn search(
    app: &DashboardApp,
    session: &BrowserSession,
    query: &PageQuery,
    pattern: &str,
    limit: usize,
) -> Result<LogSearchResponse, ApiError> {
    let projects: Vec<String> = match query.text("project") {
        "" => {
            let all = app.state.control()?.projects().into_iter().map(|project| project.name);
            all.filter(|name| access::may(ProjectRole::View, name)).collect()
        }
        chosen => vec![chosen.to_owned()],
    };
    let filters = FILTERS.iter().filter(|key| **key != "project" && !query.text(key).is_empty());
    let filters: String = filters.map(|key| format!("&{key}={}", url_encode(query.text(key)))).collect();

    // One more line shows that the limit was reached.
    let mut search = Search { wanted: limit + 1, lines: Vec::new(), summary: LogSearchResponse::default() };
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    for project in &projects {
        let (project, grep, tail) = (url_encode(project), url_encode(pattern), search.wanted);
        let path = format!("/hoist/v1/logs/history?project={project}&all=1&grep={grep}&tail={tail}{filters}");

        match tokio::time::timeout_at(deadline, search.read(app, session, &path)).await {
            Ok(Err(error)) if error.status != StatusCode::NOT_FOUND => return Err(error),
            Ok(_) => {}
            Err(_) => {
                search.summary.warnings.push("the search timed out; choose a project or a shorter time".into());
                break;
            }
        }
    }

    let Search { mut lines, summary, .. } = search;
    lines.sort_by_key(|(time, _)| Reverse(*time));
    let more = lines.len() > limit;
    Ok(LogSearchResponse { more, lines: lines.into_iter().take(limit).map(|(_, line)| line).collect(), ..summary })
}

struct Search {
    /// The number of lines to keep of each project.
    wanted: usize,
    lines: Vec<(Timestamp, LogSearchMatch)>,
    summary: LogSearchResponse,
}

impl Search {
    async fn read(&mut self, app: &DashboardApp, session: &BrowserSession, path: &str) -> Result<(), ApiError> {
        let answer = app.api.send(session.peer.clone(), Method::GET, path, None).await?;
        let mut chunks = answer.into_body().into_data_stream();

        let (mut pending, mut sources, mut newest) = (Vec::new(), Vec::new(), VecDeque::new());
        while let Some(chunk) = chunks.next().await {
            pending.extend(chunk.map_err(|error| ApiError::unavailable(format!("the log was interrupted: {error}")))?);
            let rest = pending.split_off(pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
            let complete = std::mem::replace(&mut pending, rest);

            for item in complete.split(|byte| *byte == b'\n').filter_map(|line| json::from_slice(line).ok()) {
                match item {
                    LogHistoryItem::Source(source) => sources.push(source),
                    LogHistoryItem::Line(line) => newest.push_front(line),
                    LogHistoryItem::Warning(text) | LogHistoryItem::Missing(text) => self.warn(text),
                    LogHistoryItem::End {} => {}
                }
            }
            newest.truncate(self.wanted);
        }

        self.summary.logs += sources.len();
        self.summary.bytes += sources.iter().map(|source| source.bytes).sum::<u64>();
        for line in newest {
            let Some(source) = sources.get(line.source) else { continue };
            let found = LogSearchMatch {
                time: line.time.to_string(),
                container: source.container.clone(),
                id: source.id.clone(),
                node: source.node.clone(),
                removed: source.removed,
                stderr: line.stderr,
                text: line.text,
            };
            self.lines.push((line.time, found));
        }
        Ok(())
    }

    /// A node that does not answer is reported for every project.
    fn warn(&mut self, text: String) {
        if !self.summary.warnings.contains(&text) {
            self.summary.warnings.push(text);
        }
    }
}
