//! The connection between a browser and a terminal: rows of text one way, keys and sizes the other.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension,
    extract::{
        Path, State, WebSocketUpgrade,
        ws::{Message, WebSocket},
    },
    response::IntoResponse,
};
use hoist_api::error::ApiError;
use tokio::time::Instant;

use super::{TERMINAL_IDLE_TIMEOUT, WebTerminal, lock, screen::ScreenSnapshot};
use crate::{app::DashboardApp, frame::PageResult, list_query::PageQuery, session::BrowserSession};

/// Output that arrives within this time is sent in one batch.
const OUTPUT_BATCH_DELAY: Duration = Duration::from_millis(15);
/// The maximum size of a message from a browser, which may be pasted text.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// `GET /terminals/{id}/socket`
pub async fn socket(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(id): Path<String>,
    wish: PageQuery,
    upgrade: WebSocketUpgrade,
) -> PageResult {
    let terminal = app.terminals.find(&id, &session).ok_or_else(|| ApiError::not_found("this terminal is closed"))?;
    if !terminal.takes(wish.text("ticket")) {
        return Err(ApiError::new(axum::http::StatusCode::FORBIDDEN, "reload the terminal page").into());
    }
    let talk = move |socket| async move {
        tokio::select! {
            () = talk(&app, socket, &terminal) => {}
            () = app.closed.cancelled() => {}
        }
    };
    Ok(upgrade.max_message_size(MAX_MESSAGE_BYTES).on_upgrade(talk).into_response())
}

async fn talk(app: &DashboardApp, mut socket: WebSocket, terminal: &WebTerminal) {
    let mut drawn = terminal.drawn.subscribe();
    drawn.mark_changed();
    let mut seen = ScreenSnapshot::default();
    let mut looks = tokio::time::interval(TERMINAL_IDLE_TIMEOUT / 4);
    loop {
        tokio::select! {
            _ = looks.tick() => *lock(&terminal.seen) = Instant::now(),
            changed = drawn.changed() => {
                if changed.is_err() {
                    return;
                }
                tokio::time::sleep(OUTPUT_BATCH_DELAY).await;
                drawn.mark_unchanged();
                let news = lock(&terminal.screen).changed_rows(&mut seen);
                if let Some(news) = news
                    && socket.send(Message::Text(news.to_string().into())).await.is_err()
                {
                    return;
                }
                if terminal.is_ended() {
                    let _ = socket.send(Message::Close(None)).await;
                    return;
                }
            }
            message = socket.recv() => match message {
                Some(Ok(Message::Text(text))) => handle_message(app, terminal, text.as_str()).await,
                Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Binary(_))) => {}
                _ => return,
            },
        }
    }
}

/// Handles `kTEXT`, which was typed, and `sROWS,COLUMNS`, the size of the browser's screen.
async fn handle_message(app: &DashboardApp, terminal: &WebTerminal, text: &str) {
    if let Some(keys) = text.strip_prefix('k') {
        terminal.send_input(keys.as_bytes().to_vec()).await;
    } else if let Some((rows, columns)) = text.strip_prefix('s').and_then(|size| size.split_once(','))
        && let (Ok(rows), Ok(columns)) = (rows.parse(), columns.parse())
    {
        terminal.resize(app, rows, columns).await;
    }
}
