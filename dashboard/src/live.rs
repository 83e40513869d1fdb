//! `GET /live`: one event stream for each visible page. A `change` event means that the page should be fetched again; a
//! `log` event carries new lines from the container that the page shows.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Extension,
    extract::State as With,
    http::{HeaderMap, Method},
    response::{
        IntoResponse, Response,
        sse::{Event, KeepAlive, Sse},
    },
};
use futures_util::{FutureExt, Stream, StreamExt};
use hoist_proto::clock::Timestamp;
use serde_json::{Value, json};

use crate::{
    api::url_encode,
    app::DashboardApp,
    list_query::PageQuery,
    log_lines::{DisplayLogLine, api_timestamp, lines},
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

type LogLineStream = Box<dyn Stream<Item = DisplayLogLine> + Send + Unpin>;

fn events(
    app: DashboardApp,
    session: Arc<BrowserSession>,
    container: String,
    mut last: Timestamp,
) -> impl Stream<Item = Event> + Send {
    async_stream::stream! {
        let mut changes = app.changes.subscribe();
        let mut log = follow(&app, &session, &container, last).await;
        loop {
            app.samples.mark_viewed();
            tokio::select! {
                () = app.closed.cancelled() => return,
                changed = changes.changed() => {
                    if changed.is_err() || !app.sessions.has(&session) {
                        return;
                    }
                    // Browsers ignore events without data.
                    yield Event::default().event("change").data("now");
                    // The container may have been started again.
                    if log.is_none() {
                        log = follow(&app, &session, &container, last).await;
                    }
                    tokio::time::sleep(MIN_REFRESH_INTERVAL).await;
                }
                line = next(&mut log) => {
                    let Some(line) = line else {
                        log = None;
                        continue;
                    };
                    let now = app.state.now();
                    last = line.time;
                    let mut together = vec![shown(&line, now)];
                    while together.len() < MAX_LINES_PER_BATCH
                        && let Some(Some(line)) = next(&mut log).now_or_never()
                    {
                        last = line.time;
                        together.push(shown(&line, now));
                    }
                    yield Event::default().event("log").id(last.to_string()).data(Value::from(together).to_string());
                }
            }
        }
    }
}

/// Returns the next line; never completes if there is no log.
async fn next(log: &mut Option<LogLineStream>) -> Option<DisplayLogLine> {
    match log {
        Some(log) => log.next().await,
        None => std::future::pending().await,
    }
}

/// Opens a container's log from a given time. Returns `None` if the container no longer exists.
async fn follow(
    app: &DashboardApp,
    session: &BrowserSession,
    container: &str,
    after: Timestamp,
) -> Option<LogLineStream> {
    if container.is_empty() {
        return None;
    }
    let after = after.checked_add(jiff::SignedDuration::from_nanos(1)).ok()?;
    let since = api_timestamp(after);
    let path =
        format!("/containers/{}/logs?stdout=1&stderr=1&timestamps=1&follow=1&since={since}", url_encode(container));
    let answer = app.api.send(session.peer.clone(), Method::GET, &path, None).await.ok()?;
    Some(Box::new(lines(answer)))
}

fn shown(line: &DisplayLogLine, now: Timestamp) -> Value {
    let pieces: Vec<[&str; 2]> = line.pieces.iter().map(|piece| [piece.text.as_str(), piece.class.as_str()]).collect();
    json!([short_time(line.time, now), line.is_error, pieces])
}
