//! `GET /containers/{id}/json` and `GET /containers/{id}/top`.

use axum::{
    Json,
    extract::{Path, State},
};

use crate::{
    ApiState,
    dto::container::{ContainerInspectResponse, ContainerTopResponse},
    error::ApiError,
    params::QueryParams,
    translate::inspect,
    version::{ApiVersion, IsVersioned},
};

pub async fn inspect(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    versioned: IsVersioned,
    params: QueryParams,
) -> Result<Json<ContainerInspectResponse>, ApiError> {
    let container = state.engine.with_files_as_mounts(state.engine.inspect(&id).await?);
    let mut shown = inspect::inspect(&container, version);
    shown.host_config.runtime = versioned.runtime(&shown.host_config.runtime, &state.engine.runtimes()).to_owned();
    let links = state.engine.links().into_iter().filter(|link| link.holder == container.id);
    let links: Vec<String> =
        links.map(|link| format!("/{}:/{}/{}", link.to_name, link.holder_name, link.alias)).collect();
    let asked = &mut shown.host_config.links;
    if links.is_empty() {
        // Hide links if one of them leads to a container that has been removed.
        asked.take_if(|links| {
            links.iter().any(|link| link.starts_with(|c: char| c.is_ascii_hexdigit()) && link.find(':') == Some(64))
        });
    } else {
        *asked = Some(links);
    }
    if params.flag("size") {
        let (own, all) = state.engine.size(container.id.as_str()).await?;
        shown.size_rw = i64::try_from(own).ok();
        shown.size_root_fs = i64::try_from(all).ok();
    }
    Ok(Json(shown))
}

pub async fn top(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
) -> Result<Json<ContainerTopResponse>, ApiError> {
    let top = state.engine.top(&id, params.text("ps_args").unwrap_or("-ef")).await?;
    Ok(Json(ContainerTopResponse { titles: top.titles, processes: top.processes }))
}
