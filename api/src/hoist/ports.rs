//! Keeps a container's published ports closed while what it writes may yet be discarded.

use axum::{
    extract::{Path, State},
    http::StatusCode,
};

use crate::{ApiState, error::ApiError};

/// `POST /hoist/v1/containers/{id}/withhold-ports`: it starts without its ports from now on.
pub async fn withhold(State(state): State<ApiState>, Path(id): Path<String>) -> Result<StatusCode, ApiError> {
    if state.engine.inspect(&id).await?.state.status.is_up() {
        return Err(ApiError::conflict(format!("cannot withhold the ports of container {id}: it runs; stop it first")));
    }

    state.engine.withhold_ports(&id, true).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /hoist/v1/containers/{id}/publish-ports`
pub async fn publish(State(state): State<ApiState>, Path(id): Path<String>) -> Result<StatusCode, ApiError> {
    state.engine.withhold_ports(&id, false).await?;
    Ok(StatusCode::NO_CONTENT)
}
