//! `POST /containers/{id}/update`.

use axum::{
    Json,
    extract::{Path, State},
};
use hoist_engine::UpdateOptions;

use crate::{
    ApiState,
    body::JsonBody,
    dto::{container::ContainerUpdateResponse, host_config::HostConfig},
    error::ApiError,
    translate::{ignored_limits, restart_policy, update_limits},
    version::ApiVersion,
};

pub async fn update(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    JsonBody(mut body): JsonBody<HostConfig>,
) -> Result<Json<ContainerUpdateResponse>, ApiError> {
    let restart = match body.restart_policy.name.as_str() {
        "" if body.restart_policy.maximum_retry_count == 0 => None,
        _ => Some(restart_policy(&body.restart_policy)?),
    };
    let current = state.engine.inspect(&id).await?.spec.resources;
    let options = UpdateOptions { resources: update_limits(&mut body, &current, version)?, restart };
    let mut warnings = state.engine.update(&id, options).await?;
    warnings.extend(ignored_limits(&body));
    Ok(Json(ContainerUpdateResponse { warnings }))
}
