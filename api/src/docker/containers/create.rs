//! `POST /containers/create`.

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use hoist_proto::spec::ContainerSpec;

use crate::{
    ApiState,
    body::JsonBody,
    docker::exec::console_size,
    dto::{config::Config, container::ContainerCreateResponse},
    error::ApiError,
    params::QueryParams,
    translate::create::{self, CreateContainerQuery},
    version::ApiVersion,
};

pub async fn create(
    State(state): State<ApiState>,
    version: ApiVersion,
    headers: HeaderMap,
    params: QueryParams,
    JsonBody(body): JsonBody<Config>,
) -> Result<(StatusCode, Json<ContainerCreateResponse>), ApiError> {
    let size = body.host_config.as_ref().and_then(|host| console_size(Some(host.console_size)));
    let size = size.filter(|_| body.tty);
    let query = CreateContainerQuery { name: params.text("name"), platform: params.text("platform") };
    let mut translated = create::container_verbatim(query, body, version)?;
    check_conflicts(&state, &translated.spec).await?;
    super::replicas::add_owner(&state, &mut translated.spec.labels);
    super::replicas::add_hooks(&state, &headers, &mut translated.spec);
    let made = state.engine.create(translated.spec).await?;
    if let Some(size) = size {
        state.engine.set_initial_terminal_size(made.id.as_str(), size)?;
    }
    let mut warnings: Vec<_> = translated.warnings.into_iter().chain(made.warnings).collect();
    // A container that only provides volumes to others is never started.
    if let Err(error) = state.engine.fill_volumes(made.id.as_str()).await {
        warnings.push(format!("cannot fill the volumes from the image; the start tries again: {}", error.message()));
    }
    Ok((StatusCode::CREATED, Json(ContainerCreateResponse { id: made.id.to_string(), warnings })))
}

/// Refuses a container that conflicts with what projects have. Every route that creates a container asks this first.
pub async fn check_conflicts(state: &ApiState, spec: &ContainerSpec) -> Result<(), ApiError> {
    super::route_label::check(state, &spec.labels).await?;
    super::moved_projects::check(state, spec).await
}
