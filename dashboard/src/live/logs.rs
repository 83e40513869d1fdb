//! The logs that a page follows. Each continues where it was when its node or the browser has reconnected.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::http::Method;
use futures_util::{
    Stream, StreamExt,
    stream::{BoxStream, SelectAll},
};
use hoist_docker::log_position::LogPosition;
use hoist_proto::clock::Timestamp;
use serde_json::{Value, json};

use crate::{
    api::url_encode,
    app::DashboardApp,
    log_lines::{DisplayLogLine, api_timestamp, lines_or_error},
    merged_log::{self, LogSource},
    session::BrowserSession,
    text::{coloured, short_time},
};

const RECONNECT_INTERVAL: Duration = Duration::from_secs(2);
const INTERRUPTED_NOTICE: &str = "This log is interrupted, because its node does not answer. Reconnecting…";

enum LogUpdate {
    /// A line, and the position after it.
    Line(DisplayLogLine, LogPosition),
    Interrupted,
    Ended,
}

struct FollowedLog {
    source: LogSource,
    is_open: bool,
}

pub(super) struct FollowedLogs {
    what: String,
    /// Where the logs begin that have no position yet.
    since: Timestamp,
    /// By [`cursor_key`].
    positions: BTreeMap<String, LogPosition>,
    known: BTreeMap<String, FollowedLog>,
    streams: SelectAll<BoxStream<'static, (String, LogUpdate)>>,
}

impl FollowedLogs {
    /// `cursor` is a time, or an earlier [`Self::cursor`].
    pub(super) fn new(what: &str, cursor: &str, now: Timestamp) -> Self {
        let mut parts = cursor.split(' ');
        let since = parts.next().and_then(|time| time.parse().ok()).unwrap_or(now);
        let positions = parts.filter_map(parse_position).collect();
        Self { what: what.to_owned(), since, positions, known: BTreeMap::new(), streams: SelectAll::new() }
    }

    /// Returns what a browser sends back to continue. One time would not do, as some logs may lag behind the others.
    pub(super) fn cursor(&self) -> String {
        let positions = self
            .positions
            .iter()
            .filter_map(|(key, position)| position.parts().map(|(time, count)| format!(" {key},{time},{count}")));
        std::iter::once(self.since.to_string()).chain(positions).collect()
    }

    /// Opens the logs of containers that are new, or may have been started again.
    pub(super) fn open(&mut self, app: &DashboardApp, session: &Arc<BrowserSession>) {
        let sources = merged_log::sources(app, &self.what);
        // A manager that has just started may not know any tasks yet.
        if !sources.is_empty() {
            self.positions.retain(|key, _| sources.iter().any(|source| cursor_key(&source.id) == *key));
        }

        for source in sources {
            let known = self.known.get(&source.id);
            if known.is_some_and(|log| log.is_open || source.run.is_some() && log.source.run == source.run) {
                continue;
            }

            let id = source.id.clone();
            let position = self.positions.get(&cursor_key(&id)).copied().unwrap_or(LogPosition::after(self.since));
            self.known.insert(id.clone(), FollowedLog { source, is_open: true });

            let updates = follow(app.clone(), session.clone(), id.clone(), position);
            self.streams.push(updates.map(move |update| (id.clone(), update)).boxed());
        }
    }

    /// Returns the next line with its time; never completes if there is no log.
    pub(super) async fn next(&mut self, now: Timestamp) -> (Timestamp, Value) {
        while let Some((id, update)) = self.streams.next().await {
            let Some(log) = self.known.get_mut(&id) else { continue };
            let line = match update {
                LogUpdate::Line(line, position) => {
                    self.positions.insert(cursor_key(&id), position);
                    line
                }
                LogUpdate::Interrupted => {
                    DisplayLogLine { time: Timestamp::now(), is_error: true, pieces: coloured(INTERRUPTED_NOTICE) }
                }
                LogUpdate::Ended => {
                    log.is_open = false;
                    continue;
                }
            };
            return (line.time, shown(&log.source.name, &line, now));
        }
        std::future::pending().await
    }
}

/// Shortens a container's id. It may come from the browser, and the id of an event must not have line breaks.
fn cursor_key(id: &str) -> String {
    id.chars().filter(char::is_ascii_alphanumeric).take(12).collect()
}

fn parse_position(text: &str) -> Option<(String, LogPosition)> {
    let (key, rest) = text.split_once(',')?;
    let (time, count) = rest.split_once(',')?;
    Some((cursor_key(key), LogPosition::at(time.parse().ok()?, count.parse().ok()?)))
}

/// Follows a container's log until the container has exited or is gone.
fn follow(
    app: DashboardApp,
    session: Arc<BrowserSession>,
    id: String,
    mut position: LogPosition,
) -> impl Stream<Item = LogUpdate> + Send {
    async_stream::stream! {
        let mut is_interrupted = false;
        'connections: loop {
            let since = position.resume().map(api_timestamp).unwrap_or_default();
            let query = format!("stdout=1&stderr=1&timestamps=1&framed=1&follow=1&since={since}");
            let path = format!("/containers/{}/logs?{query}", url_encode(&id));

            match app.api.send(session.peer.clone(), Method::GET, &path, None).await {
                Ok(answer) => {
                    let mut lines = lines_or_error(answer);
                    loop {
                        match lines.next().await {
                            Some(Ok(line)) if position.advance(line.time) => {
                                is_interrupted = false;
                                yield LogUpdate::Line(line, position);
                            }
                            Some(Ok(_)) => {}
                            Some(Err(_)) => break,
                            None => break 'connections,
                        }
                    }
                }
                // A node that cannot be reached is reported as 400.
                Err(error) if matches!(error.status.as_u16(), 400 | 503) => {}
                Err(_) => break,
            }

            if !std::mem::replace(&mut is_interrupted, true) {
                yield LogUpdate::Interrupted;
            }
            tokio::time::sleep(RECONNECT_INTERVAL).await;
        }
        yield LogUpdate::Ended;
    }
}

fn shown(name: &str, line: &DisplayLogLine, now: Timestamp) -> Value {
    let pieces: Vec<[String; 2]> =
        merged_log::pieces(name, line).into_iter().map(|piece| [piece.text, piece.class]).collect();
    json!([short_time(line.time, now), line.is_error, pieces])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_keeps_each_position_and_drops_invalid_parts() {
        let again = |cursor: &str| FollowedLogs::new("", cursor, Timestamp::UNIX_EPOCH).cursor();
        let cursor = "2026-01-01T00:00:00Z a1,2026-01-01T00:00:02.5Z,3 b2,2026-01-01T00:00:01Z,1";

        assert_eq!(again(cursor), cursor);
        assert_eq!(again("x a,b,c a\nb,2026-01-01T00:00:01Z,1"), "1970-01-01T00:00:00Z ab,2026-01-01T00:00:01Z,1");
    }
}
