//! `/containers/{id}/checkpoints`, as in dockerd with experimental features.

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};
use hoist_engine::CheckpointOptions;

use crate::{
    ApiState,
    body::JsonBody,
    dto::{checkpoint::CreateCheckpointBody, container::CheckpointListEntry},
    error::ApiError,
    params::QueryParams,
};

pub async fn create(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    JsonBody(wanted): JsonBody<CreateCheckpointBody>,
) -> Result<StatusCode, ApiError> {
    let dir = Some(wanted.dir).filter(|dir| !dir.is_empty()).map(Into::into);
    let options = CheckpointOptions { name: wanted.id, dir, leave_running: !wanted.exit };
    state.engine.checkpoint(&id, options).await?;
    Ok(StatusCode::CREATED)
}

pub async fn list(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
) -> Result<Json<Vec<CheckpointListEntry>>, ApiError> {
    let names = state.engine.checkpoints(&id, params.text("dir").map(AsRef::as_ref)).await?;
    Ok(Json(names.into_iter().map(|name| CheckpointListEntry { name }).collect()))
}

pub async fn remove(
    State(state): State<ApiState>,
    Path((id, checkpoint)): Path<(String, String)>,
    params: QueryParams,
) -> Result<StatusCode, ApiError> {
    state.engine.remove_checkpoint(&id, &checkpoint, params.text("dir").map(AsRef::as_ref)).await?;
    Ok(StatusCode::NO_CONTENT)
}
