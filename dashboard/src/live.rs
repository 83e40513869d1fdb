//! `GET /live`: one event stream for each visible page. A `change` event means that the page should be fetched again; a
//! `log` event carries new lines from the containers that the page shows.

use std::{collections::HashMap, convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Extension,
    extract::State as With,
    http::{HeaderMap, Method},
    response::{
        IntoResponse, Response,
        sse::{Event, KeepAlive, Sse},
    },
};
use futures_util::{
    FutureExt, Stream, StreamExt,
    stream::{self, BoxStream, SelectAll},
};
use hoist_proto::clock::Timestamp;
use serde_json::{Value, json};

use crate::{
    api::url_encode,
    app::DashboardApp,
    list_query::PageQuery,
    log_lines::{DisplayLogLine, api_timestamp, lines},
    merged_log::{self, LogSource},
    session::BrowserSession,
    text::short_time,
};

/// The minimum interval between two refreshes of a page.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(700);
/// The maximum number of already available lines that are sent in one batch.
const MAX_LINES_PER_BATCH: usize = 200;
/// The interval of keep-alive messages, which detect a disconnected browser.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);

pub async fn live(
    With(app): With<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
    headers: HeaderMap,
) -> Response {
    // After a broken connection, the browser sends the ID of the last event that it received.
    let last = headers.get("last-event-id").and_then(|value| value.to_str().ok()).unwrap_or(wish.text("since"));
    let last = last.parse().unwrap_or_else(|_| app.state.now());
    let events = events(app, session, wish.text("log").to_owned(), last).map(Ok::<_, Infallible>);
    Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL)).into_response()
}

/// A log that is being followed, and where it has got to.
struct FollowedLog {
    source: LogSource,
    last: Timestamp,
    is_open: bool,
}

/// The logs of a page. Each stream has its container's id with every line, and ends with `None`.
struct FollowedLogs {
    what: String,
    since: Timestamp,
    known: HashMap<String, FollowedLog>,
    streams: SelectAll<BoxStream<'static, (String, Option<DisplayLogLine>)>>,
}

impl FollowedLogs {
    /// Opens the logs of containers that are new, or may have been started again.
    fn open(&mut self, app: &DashboardApp, session: &BrowserSession) {
        for source in merged_log::sources(app, &self.what) {
            let known = self.known.get(&source.id);
            if known.is_some_and(|log| log.is_open || source.run.is_some() && log.source.run == source.run) {
                continue;
            }
            let (id, last) = (source.id.clone(), known.map_or(self.since, |log| log.last));
            let since = api_timestamp(last.checked_add(jiff::SignedDuration::from_nanos(1)).unwrap_or(last));
            let path =
                format!("/containers/{}/logs?stdout=1&stderr=1&timestamps=1&follow=1&since={since}", url_encode(&id));
            let (app, peer) = (app.clone(), session.peer.clone());
            let opened = stream::once(async move {
                stream::iter(app.api.send(peer, Method::GET, &path, None).await).flat_map(lines)
            });
            self.known.insert(id.clone(), FollowedLog { source, last, is_open: true });
            self.streams.push(
                opened.flatten().map(Some).chain(stream::iter([None])).map(move |line| (id.clone(), line)).boxed(),
            );
        }
    }

    /// Returns the next line with its time; never completes if there is no log.
    async fn next(&mut self, now: Timestamp) -> (Timestamp, Value) {
        while let Some((id, line)) = self.streams.next().await {
            let Some(log) = self.known.get_mut(&id) else { continue };
            log.is_open = line.is_some();
            if let Some(line) = line {
                log.last = line.time;
                return (line.time, shown(&log.source.name, &line, now));
            }
        }
        std::future::pending().await
    }
}

fn events(
    app: DashboardApp,
    session: Arc<BrowserSession>,
    what: String,
    since: Timestamp,
) -> impl Stream<Item = Event> + Send {
    async_stream::stream! {
        let mut changes = app.changes.subscribe();
        let mut logs = FollowedLogs { what, since, known: HashMap::new(), streams: SelectAll::new() };
        logs.open(&app, &session);
        loop {
            app.samples.mark_viewed();
            let now = app.state.now();
            tokio::select! {
                () = app.closed.cancelled() => return,
                changed = changes.changed() => {
                    if changed.is_err() || !app.sessions.has(&session) {
                        return;
                    }
                    // Browsers ignore events without data.
                    yield Event::default().event("change").data("now");
                    logs.open(&app, &session);
                    tokio::time::sleep(MIN_REFRESH_INTERVAL).await;
                }
                first = logs.next(now) => {
                    let ready = std::iter::from_fn(|| logs.next(now).now_or_never());
                    let mut together: Vec<_> = std::iter::once(first).chain(ready).take(MAX_LINES_PER_BATCH).collect();
                    together.sort_by_key(|(time, _)| *time);
                    let last = together.last().map_or(now, |(time, _)| *time);
                    let lines: Value = together.into_iter().map(|(_, line)| line).collect();
                    yield Event::default().event("log").id(last.to_string()).data(lines.to_string());
                }
            }
        }
    }
}

fn shown(name: &str, line: &DisplayLogLine, now: Timestamp) -> Value {
    let pieces: Vec<[String; 2]> =
        merged_log::pieces(name, line).into_iter().map(|piece| [piece.text, piece.class]).collect();
    json!([short_time(line.time, now), line.is_error, pieces])
}
