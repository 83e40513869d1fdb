//! `/hoist/v1/access` and `/hoist/v1/tokens`.

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};
use hoist_proto::spec::{AccessRules, AccessSummary, CreatedToken, NewToken, TokenSummary, UserRights};

use crate::{ApiState, body::NullPreservingBody, client_identity::ClientIdentity, error::ApiError};

/// `GET /hoist/v1/access`: the caller's name and rights.
pub async fn show(State(state): State<ApiState>, peer: ClientIdentity) -> Result<Json<AccessSummary>, ApiError> {
    let as_admin = || UserRights { user: peer.name(), is_admin: true, ..UserRights::default() };
    let rights = super::rights().map_or_else(as_admin, |rights| UserRights::clone(&rights));
    let Some(control) = state.member.control() else {
        return Ok(Json(AccessSummary { rights, ..AccessSummary::default() }));
    };

    let id = peer.details().and_then(|caller| caller.token.as_ref());
    let token = control.store().view(|tables| tables.tokens().get(id?).map(|token| TokenSummary::from(&**token)));
    let endpoint = control.access().and_then(|access| access.rules.endpoint.clone());
    Ok(Json(AccessSummary { rights, token, endpoint }))
}

/// `GET /hoist/v1/access/rules`
pub async fn rules(State(state): State<ApiState>) -> Result<Json<AccessRules>, ApiError> {
    Ok(Json(state.control()?.access().map(|access| access.rules.clone()).unwrap_or_default()))
}

/// `PUT /hoist/v1/access/rules`: returns warnings.
pub async fn set_rules(
    State(state): State<ApiState>,
    NullPreservingBody(rules): NullPreservingBody<AccessRules>,
) -> Result<Json<Vec<String>>, ApiError> {
    let control = state.control()?;
    let mut warnings = control.set_access_rules(rules).await?;

    if let Some(access) = control.access() {
        let failure = state.access.port.outcome(access.meta.version).await;
        warnings.extend(failure.map(|why| format!("node {}: {why}; it keeps trying", state.facts().host_name)));
    }
    Ok(Json(warnings))
}

/// `GET /hoist/v1/tokens`
pub async fn tokens(State(state): State<ApiState>) -> Result<Json<Vec<TokenSummary>>, ApiError> {
    Ok(Json(state.control()?.access_tokens()))
}

/// `POST /hoist/v1/tokens`
pub async fn create_token(
    State(state): State<ApiState>,
    NullPreservingBody(wanted): NullPreservingBody<NewToken>,
) -> Result<(StatusCode, Json<CreatedToken>), ApiError> {
    Ok((StatusCode::CREATED, Json(state.control()?.create_token(wanted).await?)))
}

/// `DELETE /hoist/v1/tokens/{name}`: by a user's name or a token's id. Returns what it has removed.
pub async fn remove_tokens(
    State(state): State<ApiState>,
    Path(name): Path<String>,
) -> Result<Json<Vec<TokenSummary>>, ApiError> {
    Ok(Json(state.control()?.remove_tokens(&name).await?))
}
