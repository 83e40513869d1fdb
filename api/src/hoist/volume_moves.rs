//! `/hoist/v1/volumes/{name}/move`, and the stream of progress that it shares with backups.

use std::time::Duration;

use axum::{
    body::Body,
    extract::{Path, State as With},
    http::header,
    response::{IntoResponse, Response},
};
use hoist_proto::spec::{MovePhase, NodeState, VolumeEvent, VolumeProgress};

use crate::{ApiState, error::ApiError, params::QueryParams};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
const STORE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Streams the progress of work, and then its outcome. The work goes on if the client disconnects.
pub(super) fn with_progress<P>(
    state: &ApiState,
    warnings: Vec<String>,
    work: impl Future<Output = Result<String, String>> + Send + 'static,
    progress: impl Fn() -> P + Send + 'static,
) -> Response
where
    P: Future<Output = Option<VolumeProgress>> + Send,
{
    let mut work = state.tasks.spawn(state.stop.clone().run_until_cancelled_owned(work));
    let line = |event: VolumeEvent| serde_json::to_string(&event).map(|line| line + "\n");
    let lines = async_stream::stream! {
        let outcome = loop {
            if let Ok(outcome) = tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
                break outcome.ok().flatten().unwrap_or_else(|| Err("the daemon has stopped".into()));
            }
            let asked = progress();
            if let Some(progress) = asked.await {
                yield line(VolumeEvent::Progress(progress));
            }
        };
        yield line(outcome.map_or_else(|message| VolumeEvent::Error { message }, |message| VolumeEvent::Done { message, warnings }));
    };
    ([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response()
}

/// `POST /hoist/v1/volumes/{name}/move?node=NODE`
pub async fn start(
    With(state): With<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
) -> Result<Response, ApiError> {
    let (control, node) = (
        state.control()?,
        params.text("node").ok_or_else(|| ApiError::bad_request("missing parameter: node"))?.to_owned(),
    );
    let name = control.full_volume_name(&name);
    let id = control.request_move(&name, &node).await?;
    let (watched, shown) = (id.clone(), state.clone());
    let outcome = async move {
        loop {
            let automation = control.store().view(|tables| tables.automation().cloned()).ok_or("the move is gone")?;
            let moving = automation.moves.get(&watched);
            let is_source_up = || {
                moving.is_some_and(|moving| {
                    control.node(moving.from.as_str()).is_ok_and(|node| node.status.state != NodeState::Down)
                })
            };
            // The last phases only wait for the source, which may be down for long.
            if moving.is_none_or(|moving| {
                matches!(moving.phase, MovePhase::Finishing | MovePhase::Reverting) && !is_source_up()
            }) {
                return match automation.failed_moves.get(&name) {
                    Some(failure) => Err(format!("volume {name} stays where it was: {}", failure.why)),
                    None => Ok(format!("Moved to {node}")),
                };
            }
            tokio::time::sleep(STORE_POLL_INTERVAL).await;
        }
    };
    Ok(with_progress(&state, Vec::new(), outcome, move || std::future::ready(shown.volume_work.progress(&id))))
}
