//! `/hoist/v1/notifications`: the channels to which the leader sends problems and events.

use axum::{
    Json,
    extract::{Path, State as With},
    http::StatusCode,
};
use hoist_proto::spec::{ChannelSpec, ChannelSummary};

use crate::{ApiState, body::JsonBody, error::ApiError};

/// `GET /hoist/v1/notifications`
pub async fn list(With(state): With<ApiState>) -> Result<Json<Vec<ChannelSummary>>, ApiError> {
    Ok(Json(state.control()?.channels()))
}

/// `PUT /hoist/v1/notifications/{name}`
pub async fn put(
    With(state): With<ApiState>,
    Path(name): Path<String>,
    JsonBody(spec): JsonBody<ChannelSpec>,
) -> Result<StatusCode, ApiError> {
    state.control()?.put_channel(&name, spec).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /hoist/v1/notifications/{name}`
pub async fn remove(With(state): With<ApiState>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    state.control()?.remove_channel(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /hoist/v1/notifications/{name}/test`
pub async fn test(With(state): With<ApiState>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    state.control()?.test_channel(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}
