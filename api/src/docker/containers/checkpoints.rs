//! `/containers/{id}/checkpoints`, as in dockerd with experimental features.

use axum::{
    Json,
    extract::{Path, State as With},
    http::StatusCode,
};
use hoist_engine::CheckpointOptions;
use serde::Deserialize;

use crate::{State, body::JsonBody, dto::container::Checkpoint, error::ApiError, params::Params};

/// The request's body.
#[derive(Debug, Deserialize)]
pub struct Wanted {
    #[serde(rename = "CheckpointID")]
    id: String,
    #[serde(rename = "CheckpointDir", default)]
    dir: String,
    /// Whether the container stops afterwards.
    #[serde(rename = "Exit", default)]
    exit: bool,
}

pub async fn create(
    With(state): With<State>,
    Path(id): Path<String>,
    JsonBody(wanted): JsonBody<Wanted>,
) -> Result<StatusCode, ApiError> {
    let dir = Some(wanted.dir).filter(|dir| !dir.is_empty()).map(Into::into);
    let options = CheckpointOptions { name: wanted.id, dir, leave_running: !wanted.exit };
    state.engine.checkpoint(&id, options).await?;
    Ok(StatusCode::CREATED)
}

pub async fn list(
    With(state): With<State>,
    Path(id): Path<String>,
    params: Params,
) -> Result<Json<Vec<Checkpoint>>, ApiError> {
    let names = state.engine.checkpoints(&id, params.text("dir").map(AsRef::as_ref)).await?;
    Ok(Json(names.into_iter().map(|name| Checkpoint { name }).collect()))
}

pub async fn remove(
    With(state): With<State>,
    Path((id, checkpoint)): Path<(String, String)>,
    params: Params,
) -> Result<StatusCode, ApiError> {
    state.engine.remove_checkpoint(&id, &checkpoint, params.text("dir").map(AsRef::as_ref)).await?;
    Ok(StatusCode::NO_CONTENT)
}
