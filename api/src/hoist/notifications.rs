//! `/hoist/v1/notifications`: the channels to which the leader sends problems and events.

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use hoist_proto::spec::{ChannelSpec, ChannelSummary, MailSettings, MailSummary, Receipt};

use crate::{ApiState, body::JsonBody, error::ApiError};

/// Marks the answer to a test whose message may not have arrived.
pub const UNCONFIRMED_DELIVERY_HEADER: &str = "hoist-delivery-unconfirmed";

/// `GET /hoist/v1/notifications`
pub async fn list(State(state): State<ApiState>) -> Result<Json<Vec<ChannelSummary>>, ApiError> {
    Ok(Json(state.control()?.channels()))
}

/// `PUT /hoist/v1/notifications/{name}`
pub async fn put(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    JsonBody(spec): JsonBody<ChannelSpec>,
) -> Result<StatusCode, ApiError> {
    state.control()?.put_channel(&name, spec).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /hoist/v1/notifications/{name}`
pub async fn remove(State(state): State<ApiState>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    state.control()?.remove_channel(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /hoist/v1/notifications/{name}/test`
pub async fn test(State(state): State<ApiState>, Path(name): Path<String>) -> Result<Response, ApiError> {
    let receipt = state.control()?.test_channel(&name).await?;
    let header = (receipt == Receipt::Unconfirmed).then_some([(UNCONFIRMED_DELIVERY_HEADER, "true")]);
    Ok((StatusCode::NO_CONTENT, header, ()).into_response())
}

/// `GET /hoist/v1/mail`
pub async fn mail(State(state): State<ApiState>) -> Result<Json<MailSummary>, ApiError> {
    Ok(Json(state.control()?.mail_summary()))
}

/// `PUT /hoist/v1/mail`
pub async fn set_mail(
    State(state): State<ApiState>,
    JsonBody(settings): JsonBody<MailSettings>,
) -> Result<StatusCode, ApiError> {
    state.control()?.set_mail(Some(settings)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /hoist/v1/mail`
pub async fn remove_mail(State(state): State<ApiState>) -> Result<StatusCode, ApiError> {
    state.control()?.set_mail(None).await?;
    Ok(StatusCode::NO_CONTENT)
}
