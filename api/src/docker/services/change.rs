//! `POST /services/create`, `POST /services/{id}/update` and `DELETE /services/{id}`.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
};
use hoist_engine::{EventActor, friendly_name};
use hoist_manager::control::{ControlError, RegistryAuthFrom, ServiceChange};
use hoist_proto::{
    id::{ContainerId, ServiceId},
    spec::ServiceSpec,
};

use crate::{
    ApiState,
    body::JsonBody,
    docker::{auth, swarm},
    dto::{service as dto, service::RebalanceResponse},
    error::ApiError,
    params::QueryParams,
    proxy::origin_node,
    translate::service::{self, ServiceTranslationContext},
};

pub async fn create(
    State(state): State<ApiState>,
    headers: HeaderMap,
    JsonBody(body): JsonBody<dto::ServiceSpec>,
) -> Result<(StatusCode, Json<dto::ServiceCreateResponse>), ApiError> {
    swarm::require_manager(&state)?;
    let mut spec = translate(&state, &headers, body, None).await?;
    spec.task.registry_auth = auth::raw_registry_auth(&headers)?;
    if spec.name.is_empty() {
        let control = state.control()?;
        spec.name = friendly_name(&ContainerId::random(), |name| control.service(name).is_ok());
    }
    let name = spec.name.clone();
    let id = match state.control()?.create_service(spec).await {
        Ok(id) => id,
        Err(error) => return Err(explain(&state, error).await),
    };
    publish(&state, "create", id.as_str(), &name);
    let warnings = warnings(&state, &id).await?;
    Ok((StatusCode::CREATED, Json(dto::ServiceCreateResponse { id: id.to_string(), warnings })))
}

/// Returns warnings about anything that keeps the service's tasks from starting, so that the user sees them
/// immediately. Waits for the copies of its image, which may be missing too.
async fn warnings(state: &ApiState, id: &ServiceId) -> Result<Option<Vec<String>>, ApiError> {
    let control = state.control()?;
    let mut found: Vec<String> =
        control.missing_ingress_warning(id).into_iter().chain(control.unmet_devices(id)).collect();
    if let Ok(service) = control.service(id.as_str()) {
        let task = &service.spec.task;
        found.extend(control.data_warnings(&service));
        found.extend(control.wait_for_image_copies(&task.container.image, task.image.as_ref()).await);
    }
    Ok((!found.is_empty()).then_some(found))
}

pub async fn update(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
    headers: HeaderMap,
    JsonBody(body): JsonBody<dto::ServiceSpec>,
) -> Result<Json<dto::ServiceUpdateResponse>, ApiError> {
    swarm::require_manager(&state)?;
    let version = params
        .number("version")?
        .ok_or_else(|| ApiError::bad_request("invalid service version '': pass the version that inspect returned"))?;
    let auth = match params.text("registryAuthFrom") {
        None | Some("spec") => RegistryAuthFrom::Spec,
        Some("previous-spec") => RegistryAuthFrom::PreviousSpec,
        Some(other) => {
            return Err(ApiError::bad_request(format!(
                "invalid registryAuthFrom {other:?}: expected spec or previous-spec"
            )));
        }
    };
    let there = state.control()?.service(&id)?;
    let change = match params.text("rollback") {
        None | Some("none") => {
            let mut spec = translate(&state, &headers, body, Some(&there.spec)).await?;
            spec.task.registry_auth = auth::raw_registry_auth(&headers)?;
            ServiceChange::To(Box::new(spec))
        }
        Some("previous") => ServiceChange::Back,
        Some(other) => return Err(ApiError::bad_request(format!("unrecognized rollback option {other}"))),
    };
    if let Err(error) = state.control()?.update_service(&there.id, version, change, auth).await {
        return Err(explain(&state, error).await);
    }
    publish(&state, "update", there.id.as_str(), &there.spec.name);
    Ok(Json(dto::ServiceUpdateResponse { warnings: warnings(&state, &there.id).await? }))
}

pub async fn remove(State(state): State<ApiState>, Path(id): Path<String>) -> Result<StatusCode, ApiError> {
    swarm::require_manager(&state)?;
    let removed = state.control()?.remove_service(&id).await?;
    publish(&state, "remove", removed.id.as_str(), &removed.spec.name);
    Ok(StatusCode::OK)
}

/// `POST /hoist/v1/services/{id}/rebalance`.
pub async fn rebalance(
    State(state): State<ApiState>,
    Path(id): Path<String>,
) -> Result<Json<RebalanceResponse>, ApiError> {
    swarm::require_manager(&state)?;
    let moved = state.control()?.rebalance(&id).await?;
    Ok(Json(RebalanceResponse { moved }))
}

async fn translate(
    state: &ApiState,
    headers: &HeaderMap,
    body: dto::ServiceSpec,
    base: Option<&ServiceSpec>,
) -> Result<ServiceSpec, ApiError> {
    let predefined = state
        .engine
        .networks()
        .list()
        .await
        .into_iter()
        .filter(|network| network.is_predefined())
        .map(|network| (network.id, network.spec.name))
        .collect::<BTreeMap<_, _>>();
    let mut spec = service::service(body, ServiceTranslationContext { base, predefined: &predefined })?;
    let is_same = |base: &&ServiceSpec| {
        (&base.task.container.image, base.task.force_update) == (&spec.task.container.image, spec.task.force_update)
    };
    if base.filter(is_same).is_some() {
        return Ok(spec);
    }
    spec.task.image = state.member.resolve_task_image(&spec.task.container.image, origin_node(headers).as_ref()).await;
    Ok(spec)
}

/// Refines an error, to distinguish a network that exists only on this machine from one that does not exist.
async fn explain(state: &ApiState, error: ControlError) -> ApiError {
    if let ControlError::NoSuchNetwork(name) = &error
        && state.engine.networks().inspect(name).await.is_ok()
    {
        return ApiError::new(
            StatusCode::FORBIDDEN,
            format!(
                "network {name} is not eligible for services: it exists on this machine only; use an overlay network"
            ),
        );
    }
    error.into()
}

fn publish(state: &ApiState, action: &str, id: &str, name: &str) {
    let attributes = BTreeMap::from([("name".to_owned(), name.to_owned())]);
    state.engine.events().publish("service", action, EventActor { id: id.to_owned(), attributes });
}
