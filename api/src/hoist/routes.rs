//! `/hoist/v1/routes`: the hosts that the proxies serve, and where their certificates come from.

use axum::{Json, extract::State as With, http::StatusCode};
use hoist_proto::spec::{AcmeSettings, RouteSummary};

use crate::{ApiState, body::JsonBody, error::ApiError, params::QueryParams};

/// `GET /hoist/v1/routes`; with `wait`, once the proxies have had a moment to catch up.
pub async fn list(With(state): With<ApiState>, params: QueryParams) -> Result<Json<Vec<RouteSummary>>, ApiError> {
    let control = state.control()?;
    if params.text("wait").is_some() {
        control.wait_for_routes().await;
    }
    Ok(Json(control.routes()))
}

/// `GET /hoist/v1/routes/acme`: the settings, without the key of the external account.
pub async fn acme(With(state): With<ApiState>) -> Result<Json<Option<AcmeSettings>>, ApiError> {
    let mut settings = state.control()?.store().view(|tables| tables.automation()?.acme.clone());
    settings.iter_mut().flat_map(|settings| &mut settings.external_account).for_each(|account| account.key.0.clear());
    Ok(Json(settings))
}

/// `PUT /hoist/v1/routes/acme`
pub async fn set_acme(
    With(state): With<ApiState>,
    JsonBody(settings): JsonBody<AcmeSettings>,
) -> Result<StatusCode, ApiError> {
    state.control()?.set_acme(Some(settings)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /hoist/v1/routes/acme`
pub async fn remove_acme(With(state): With<ApiState>) -> Result<StatusCode, ApiError> {
    state.control()?.set_acme(None).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /hoist/v1/routes/authority`: the certificate of the local authority, in PEM.
pub async fn authority(With(state): With<ApiState>) -> Result<Json<String>, ApiError> {
    Ok(Json(hoist_link::site::public_part(&state.control()?.local_authority().await?.0).to_owned()))
}
