//! `/hoist/v1/registry`: what `hoist registry` asks.

use axum::{
    Json,
    extract::{Path, State},
};
use hoist_manager::control::PushedRemoval;
use hoist_proto::spec::{PushedImage, RegistryPrune};

use crate::{ApiState, body::NullPreservingBody, error::ApiError, params::QueryParams};

/// `GET /hoist/v1/registry/images`, with `within`.
pub async fn list(State(state): State<ApiState>, params: QueryParams) -> Result<Json<Vec<PushedImage>>, ApiError> {
    Ok(Json(state.control()?.pushed_images(params.text("within"))))
}

/// `DELETE /hoist/v1/registry/images/REPOSITORY:TAG`, or `REPOSITORY@DIGEST`; with `force`.
pub async fn remove(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
) -> Result<Json<PushedImage>, ApiError> {
    let (repository, reference) = name.split_once('@').or_else(|| name.split_once(':')).unwrap_or((&name, "latest"));
    let removal = if params.flag("force") { PushedRemoval::Forced } else { PushedRemoval::Whole };
    Ok(Json(state.control()?.remove_pushed(repository, reference, removal).await?))
}

/// `POST /hoist/v1/registry/prune`
pub async fn prune(
    State(state): State<ApiState>,
    NullPreservingBody(options): NullPreservingBody<RegistryPrune>,
) -> Result<Json<Vec<PushedImage>>, ApiError> {
    Ok(Json(state.control()?.prune_pushed(options).await?))
}
