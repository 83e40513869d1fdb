//! Saves and restores the cluster's whole state.

use axum::{Json, body::Bytes, extract::State, http::HeaderMap};
use hoist_cluster::SnapshotRestoreOptions;
use hoist_link::UnlockKey;

use crate::{
    ApiState,
    docker::swarm::{advertised, manager},
    dto::swarm::SNAPSHOT_KEY_HEADER as KEY,
    error::ApiError,
    params::QueryParams,
};

fn key(headers: &HeaderMap) -> Result<UnlockKey, ApiError> {
    let text = headers.get(KEY).and_then(|value| value.to_str().ok());
    let text =
        text.ok_or_else(|| ApiError::bad_request(format!("the header {KEY} is missing: expected a key SWMKEY-1-…")))?;
    text.parse().map_err(|_| ApiError::bad_request("invalid snapshot key: expected SWMKEY-1-…"))
}

/// `POST /hoist/v1/swarm/snapshot`: returns the state, encrypted with the key in the request.
pub async fn save(State(state): State<ApiState>, headers: HeaderMap) -> Result<Bytes, ApiError> {
    let key = key(&headers)?;
    Ok(manager(&state)?.save(key).await?.into())
}

/// `POST /hoist/v1/swarm/restore`: restores the state in the body, with this machine as the cluster's only manager.
pub async fn restore(
    State(state): State<ApiState>,
    params: QueryParams,
    headers: HeaderMap,
    sealed: Bytes,
) -> Result<Json<String>, ApiError> {
    let text = |name: &str| params.text(name).unwrap_or_default().to_owned();
    let restore = SnapshotRestoreOptions {
        listen: text("listen"),
        advertise: advertised(&state, text("advertise")),
        data_address: text("data-path"),
        sealed: sealed.into(),
        key: key(&headers)?,
    };
    Ok(Json(state.member.restore(restore).await?.to_string()))
}
