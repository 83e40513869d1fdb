//! `/hoist/v1/volumes/{name}/move`, and the stream of progress that it shares with backups.

use std::time::Duration;

use axum::{
    body::Body,
    extract::{Path, State},
    http::header,
    response::{IntoResponse, Response},
};
use hoist_proto::spec::{VolumeEvent, VolumeProgress};

use crate::{ApiState, error::ApiError, params::QueryParams};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Streams the progress of stored work, and then its outcome.
pub(super) fn with_progress(
    state: &ApiState,
    outcome: impl Future<Output = VolumeEvent> + Send + 'static,
    progress: impl Fn() -> Option<VolumeProgress> + Send + 'static,
) -> Response {
    let mut outcome = Box::pin(state.stop.clone().run_until_cancelled_owned(outcome));
    let line = |event: VolumeEvent| serde_json::to_string(&event).map(|line| line + "\n");

    let lines = async_stream::stream! {
        loop {
            if let Ok(last) = tokio::time::timeout(PROGRESS_INTERVAL, &mut outcome).await {
                yield line(last.unwrap_or_else(|| VolumeEvent::Error { message: "the daemon has stopped".into() }));
                break;
            }
            if let Some(progress) = progress() {
                yield line(VolumeEvent::Progress(progress));
            }
        }
    };
    ([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response()
}

/// `POST /hoist/v1/volumes/{name}/move?node=NODE`
pub async fn start(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
) -> Result<Response, ApiError> {
    let control = state.control()?;
    let node = params.text("node").ok_or_else(|| ApiError::bad_request("missing parameter: node"))?.to_owned();
    let name = control.full_volume_name(&name);
    let id = control.request_move(&name, &node).await?;

    let watched = id.clone();
    let outcome = async move {
        match control.wait_for_move(&watched, &name).await {
            Some(failure) => {
                VolumeEvent::Error { message: format!("volume {name} stays where it was: {}", failure.why) }
            }
            None => {
                VolumeEvent::Done { message: format!("Moved to {node}"), warnings: control.warnings_after_move(&name) }
            }
        }
    };
    let shown = state.clone();
    Ok(with_progress(&state, outcome, move || shown.volume_work.progress(&id)))
}
