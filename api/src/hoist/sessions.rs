//! `/hoist/v1/sessions`: the caller's interactive sessions.

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
};
use hoist_proto::spec::{JobRequest, Session, SessionChange, SessionHostKey};
use sha2::{Digest, Sha256};

use super::jobs::with_image;
use crate::{
    ApiState, body::NullPreservingBody, client_identity::ClientIdentity, error::ApiError, params::QueryParams,
};

/// `GET /hoist/v1/sessions`; with `all=true` also those of other users.
pub async fn list(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    params: QueryParams,
) -> Result<Json<Vec<Session>>, ApiError> {
    Ok(Json(state.control()?.sessions(&peer.caller(), params.flag("all"))))
}

/// `POST /hoist/v1/sessions`.
pub async fn create(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    headers: HeaderMap,
    NullPreservingBody(mut request): NullPreservingBody<JobRequest>,
) -> Result<(StatusCode, Json<Session>), ApiError> {
    request.spec.session.get_or_insert_default();
    with_image(&state, &peer, &headers, &mut request.spec).await?;
    let (control, caller, name) = (state.control()?, peer.caller(), request.spec.name.clone());
    let copies = super::jobs::image_copies(&state, &request.spec);
    control.submit(caller.clone(), request).await?;
    copies.await;
    Ok((StatusCode::CREATED, Json(control.session(&caller, &name)?)))
}

/// `GET /hoist/v1/sessions/{name}`.
pub async fn inspect(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<Session>, ApiError> {
    Ok(Json(state.control()?.session(&peer.caller(), &name)?))
}

/// `POST /hoist/v1/sessions/{name}/start`.
pub async fn start(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<Session>, ApiError> {
    Ok(Json(state.control()?.start_session(&peer.caller(), &name).await?))
}

/// `POST /hoist/v1/sessions/{name}/stop`.
pub async fn stop(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<Session>, ApiError> {
    Ok(Json(state.control()?.stop_session(&peer.caller(), &name).await?))
}

/// `POST /hoist/v1/sessions/{name}/update`.
pub async fn update(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
    NullPreservingBody(change): NullPreservingBody<SessionChange>,
) -> Result<Json<Session>, ApiError> {
    Ok(Json(state.control()?.update_session(&peer.caller(), &name, &change).await?))
}

/// `POST /hoist/v1/sessions/{name}/host-key`.
pub async fn host_key(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<SessionHostKey>, ApiError> {
    let secret = state.control()?.session_host_secret(&peer.caller(), &name).await?;
    Ok(Json(SessionHostKey { seed: Sha256::digest(secret).into() }))
}

/// `DELETE /hoist/v1/sessions/{name}`.
pub async fn remove(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    state.control()?.remove_session(&peer.caller(), &name).await?;
    Ok(StatusCode::NO_CONTENT)
}
