//! Reports the progress of pulls, pushes and loads as JSON lines.

use std::{
    collections::VecDeque,
    convert::Infallible,
    future::Future,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::{
    body::Body,
    http::header,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use hoist_image::{LayerPhase, PullEvent};
use tokio::sync::Notify;

use crate::{
    dto::image::{ErrorDetail, ProgressDetail, ProgressMessage},
    error::ApiError,
};

/// The minimum time between two lines, so that users can follow them.
const PROGRESS_LINE_INTERVAL: Duration = Duration::from_millis(60);

/// Events that wait to be sent. A layer's new progress replaces an older one that was not sent yet, so that a slow
/// reader does not use more memory.
#[derive(Debug, Default)]
pub struct ProgressQueue {
    waiting: Mutex<VecDeque<PullEvent>>,
    news: Notify,
}

impl hoist_image::TransferProgress for ProgressQueue {
    fn report(&self, event: PullEvent) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let same = |old: &PullEvent| match (old, &event) {
            (PullEvent::Layer { id: a, phase: p, .. }, PullEvent::Layer { id: b, phase: q, .. }) => a == b && p == q,
            _ => false,
        };
        match waiting.iter_mut().rev().find(|old| same(old)) {
            Some(old) => *old = event,
            None => waiting.push_back(event),
        }
        drop(waiting);
        self.news.notify_one();
    }
}

impl ProgressQueue {
    fn take(&self) -> VecDeque<PullEvent> {
        std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Waits until there are events, and returns them.
    pub async fn wait_for_events(&self) -> VecDeque<PullEvent> {
        loop {
            let events = self.take();
            if !events.is_empty() {
                return events;
            }
            self.news.notified().await;
        }
    }
}

/// Formats one event for Docker's clients.
pub fn line(event: PullEvent) -> ProgressMessage {
    match event {
        PullEvent::Status { id, message } => {
            ProgressMessage { id, status: Some(message), ..ProgressMessage::default() }
        }
        PullEvent::Layer { id, phase, current, total } => {
            let counts = matches!(
                phase,
                LayerPhase::Downloading | LayerPhase::Extracting | LayerPhase::Pushing | LayerPhase::LoadingLayer
            );
            let number = |number: u64| Some(number).filter(|number| counts && *number > 0);
            ProgressMessage {
                id: Some(id),
                status: Some(phase.to_string()),
                detail: Some(ProgressDetail { current: number(current), total: number(total) }),
                ..ProgressMessage::default()
            }
        }
    }
}

/// Returns the last line of a stream that has failed.
pub fn failure(error: &ApiError) -> ProgressMessage {
    ProgressMessage {
        error_detail: Some(ErrorDetail { message: error.message.clone() }),
        error: Some(error.message.clone()),
        ..ProgressMessage::default()
    }
}

/// Returns a response that contains only an error, for errors that Docker reports in the stream instead of the status.
pub fn failed(error: &ApiError) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], encode([failure(error)])).into_response()
}

fn encode(lines: impl IntoIterator<Item = ProgressMessage>) -> Bytes {
    let mut out = Vec::new();
    for line in lines {
        serde_json::to_writer(&mut out, &line).expect("writing to memory does not fail, and all keys are strings");
        out.extend_from_slice(b"\r\n");
    }
    out.into()
}

/// Runs `work` and sends its progress to the client, whose disconnection cancels it. An error before the first layer's
/// progress is returned with its status instead.
///
/// # Errors
/// Returns the error of `work`.
pub async fn respond<T: Send + 'static>(
    board: Arc<ProgressQueue>,
    work: impl Future<Output = Result<T, ApiError>> + Send + 'static,
    quiet: bool,
    last: impl FnOnce(T) -> Vec<ProgressMessage> + Send + 'static,
) -> Result<Response, ApiError> {
    let mut work = Box::pin(work);
    let mut early = Vec::new();
    let mut ended = None;
    while ended.is_none() {
        tokio::select! {
            biased;
            result = &mut work => ended = Some(result?),
            events = board.wait_for_events() => {
                let moves = events.iter().any(|event| matches!(event, PullEvent::Layer { .. }));
                early.extend(events);
                if moves {
                    break;
                }
            }
        }
    }
    early.extend(board.take().into_iter().filter(|_| ended.is_some()));
    let shown = move |events: Vec<PullEvent>| {
        let keep = |event: &PullEvent| !quiet || matches!(event, PullEvent::Status { .. });
        events.into_iter().filter(keep).map(line).collect::<Vec<_>>()
    };
    let lines = async_stream::stream! {
        yield Ok::<_, Infallible>(encode(shown(early)));
        let result = match ended {
            Some(value) => Ok(value),
            None => loop {
                tokio::select! {
                    biased;
                    result = &mut work => break result,
                    events = board.wait_for_events() => {
                        yield Ok(encode(shown(events.into())));
                        tokio::select! {
                            result = &mut work => break result,
                            () = tokio::time::sleep(PROGRESS_LINE_INTERVAL) => {}
                        }
                    }
                }
            },
        };
        let rest = shown(board.take().into());
        match result {
            Ok(value) => yield Ok(encode(rest.into_iter().chain(last(value)))),
            Err(err) => yield Ok(encode(rest.into_iter().chain([failure(&err)]))),
        }
    };
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(lines)).into_response())
}

#[cfg(test)]
mod tests {
    use hoist_image::TransferProgress as _;

    use super::*;

    fn layer(current: u64) -> PullEvent {
        PullEvent::Layer { id: "a".into(), phase: LayerPhase::Downloading, current, total: 9 }
    }

    #[tokio::test]
    async fn progress_is_coalesced_and_errors_end_the_stream() {
        let board = Arc::new(ProgressQueue::default());
        let teller = board.clone();
        let work = async move {
            teller.report(PullEvent::Status { id: Some("1".into()), message: "Pulling from x".into() });
            for current in 1..5 {
                teller.report(layer(current));
            }
            tokio::task::yield_now().await;
            Err::<(), _>(ApiError::internal("broken"))
        };
        let response = respond(board, work, false, |()| Vec::new()).await.unwrap();
        let body = axum::body::to_bytes(response.into_body(), 4096).await.unwrap();
        let text = String::from_utf8(body.to_vec()).unwrap();
        assert_eq!(
            text,
            "{\"status\":\"Pulling from x\",\"id\":\"1\"}\r\n\
             {\"status\":\"Downloading\",\"progressDetail\":{\"current\":4,\"total\":9},\"id\":\"a\"}\r\n\
             {\"errorDetail\":{\"message\":\"broken\"},\"error\":\"broken\"}\r\n"
        );
    }

    #[tokio::test]
    async fn early_failure_is_returned_as_http_status() {
        let work = async { Err::<(), _>(ApiError::not_found("no such image")) };
        let err = respond(Arc::default(), work, false, |()| Vec::new()).await.unwrap_err();
        assert_eq!(err.status, 404);
    }
}
