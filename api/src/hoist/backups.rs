//! `/hoist/v1/backups` and `/hoist/v1/backup-jobs`

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use hoist_manager::control::{BackupNodes, BackupOptions, RequestedJobs};
use hoist_proto::{
    id::NodeId,
    spec::{BackupJobSummary, BackupPhase, DrillPolicy, RestoreOptions, VolumeEvent, VolumeStep, VolumeStepError},
};

use super::{volume_moves::with_progress, volume_steps::take_step};
use crate::{
    ApiState,
    body::{JsonBody, OptionalBody},
    error::ApiError,
    params::QueryParams,
};

impl BackupNodes for ApiState {
    async fn send(&self, node: &NodeId, step: VolumeStep) -> Result<serde_json::Value, VolumeStepError> {
        take_step(self, node, step).await
    }
}

async fn outcome(requested: Arc<RequestedJobs>) -> VolumeEvent {
    let Some(jobs) = requested.ended().await else {
        return VolumeEvent::Error {
            message: "the leader has stopped; \"hoist backup ps --all\" shows the outcome".into(),
        };
    };

    let lines = jobs
        .iter()
        .map(|job| if jobs.len() == 1 { job.message.clone() } else { format!("{}: {}", job.subject, job.message) });
    let message = lines.collect::<Vec<_>>().join("\n");
    if jobs.iter().any(|job| job.phase == BackupPhase::Failed) {
        return VolumeEvent::Error { message };
    }
    VolumeEvent::Done { message, warnings: jobs.into_iter().flat_map(|job| job.warnings).collect() }
}

fn follow(state: &ApiState, requested: RequestedJobs) -> Response {
    let requested = Arc::new(requested);
    with_progress(state, outcome(requested.clone()), move || requested.progress())
}

/// `GET /hoist/v1/backups`. With `warnings`, the response also names the targets that could not be read.
pub async fn list(State(state): State<ApiState>, params: QueryParams) -> Result<Response, ApiError> {
    let listed = state.control()?.list_backups(&state, params.text("volume"), params.text("target")).await?;
    Ok(if params.flag("warnings") { Json(listed).into_response() } else { Json(listed.backups).into_response() })
}

/// `POST /hoist/v1/backups/{name}`: backs it up now, to its own target or to `to`.
pub async fn run(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
) -> Result<Response, ApiError> {
    let options = BackupOptions { to: params.text("to").map(str::to_owned), accepts_size: params.flag("accept") };
    let local_labels = state.engine.volumes().inspect(&name).ok().map(|volume| volume.labels);
    Ok(follow(&state, state.control()?.request_backup(&name, local_labels, options).await?))
}

/// `POST /hoist/v1/backups/{name}/restore`
pub async fn restore(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    JsonBody(options): JsonBody<RestoreOptions>,
) -> Result<Response, ApiError> {
    Ok(follow(&state, state.control()?.request_restore(&state, &name, options).await?))
}

/// `POST /hoist/v1/backups/{service}/drill`
pub async fn drill(
    State(state): State<ApiState>,
    Path(service): Path<String>,
    OptionalBody(settings): OptionalBody<DrillPolicy>,
) -> Result<Response, ApiError> {
    if settings.cron.is_some() {
        return Err(ApiError::bad_request("cron belongs to the service's policy; this starts one drill"));
    }
    Ok(follow(&state, state.control()?.request_drill(&service, settings).await?))
}

/// `POST /hoist/v1/backup-targets/{name}/check`: reads all its data.
pub async fn check(State(state): State<ApiState>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    match outcome(Arc::new(state.control()?.request_check(&name).await?)).await {
        VolumeEvent::Error { message } => Err(ApiError::internal(message)),
        _ => Ok(StatusCode::NO_CONTENT),
    }
}

/// `GET /hoist/v1/backup-jobs`
pub async fn jobs(State(state): State<ApiState>) -> Result<Json<Vec<BackupJobSummary>>, ApiError> {
    Ok(Json(state.control()?.backup_jobs()))
}

/// `POST /hoist/v1/backup-jobs/{name}/cancel`
pub async fn cancel(State(state): State<ApiState>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    state.control()?.cancel_backup_jobs(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}
