//! `GET /live`: one event stream for each visible page. A `change` event means that the page should be fetched again; a
//! `log` event carries new lines from the containers that the page shows.

mod logs;

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Extension,
    extract::State,
    http::HeaderMap,
    response::{
        IntoResponse, Response,
        sse::{Event, KeepAlive, Sse},
    },
};
use futures_util::{FutureExt, Stream, StreamExt};
use serde_json::Value;

use self::logs::FollowedLogs;
use crate::{app::DashboardApp, list_query::PageQuery, session::BrowserSession};

/// The minimum interval between two refreshes of a page.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(700);
/// The maximum number of already available lines that are sent in one batch.
const MAX_LINES_PER_BATCH: usize = 200;
/// The interval of keep-alive messages, which detect a disconnected browser.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);

pub async fn live(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
    headers: HeaderMap,
) -> Response {
    // After a broken connection, the browser sends the ID of the last event that it received.
    let last = headers.get("last-event-id").and_then(|value| value.to_str().ok()).unwrap_or(wish.text("since"));
    let logs = FollowedLogs::new(wish.text("log"), last, app.state.now());
    let events = events(app, session, logs).map(Ok::<_, Infallible>);
    Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL)).into_response()
}

fn events(app: DashboardApp, session: Arc<BrowserSession>, mut logs: FollowedLogs) -> impl Stream<Item = Event> + Send {
    async_stream::stream! {
        let mut changes = app.changes.subscribe();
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
                    let lines: Value = together.into_iter().map(|(_, line)| line).collect();
                    yield Event::default().event("log").id(logs.cursor()).data(lines.to_string());
                }
            }
        }
    }
}
