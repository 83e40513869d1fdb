//! `GET /distribution/{name}/json`: returns information about an image at a registry.

use axum::{
    Json,
    extract::{Path, State},
    http::HeaderMap,
};
use hoist_image::Reference;

use super::auth;
use crate::{ApiState, access::Confined, dto::image::DistributionInspect, error::ApiError};

pub async fn inspect(
    State(state): State<ApiState>,
    Confined(confinement): Confined,
    Path(path): Path<String>,
    headers: HeaderMap,
) -> Result<Json<DistributionInspect>, ApiError> {
    let name = path.strip_suffix("/json").ok_or_else(|| ApiError::not_found("page not found"))?;
    if let Some(confinement) = confinement {
        confinement.check_image_name(name).map_err(hoist_manager::control::ControlError::from)?;
    }

    let reference = Reference::parse(name)?;
    let (descriptor, platforms) =
        state.engine.images().inspect_remote(&reference, auth::from_headers(&headers)?).await?;
    Ok(Json(DistributionInspect { descriptor, platforms }))
}
