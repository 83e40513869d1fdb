//! `/hoist/v1/routes`: the hosts that the proxies serve, and where their certificates come from.

use std::{collections::BTreeSet, time::Duration};

use axum::{
    Json,
    extract::{Path, Request, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use hoist_proto::{
    id::NodeId,
    spec::{AcmeSettings, RouteSummary},
};

use crate::{
    ApiState,
    body::JsonBody,
    error::ApiError,
    params::QueryParams,
    proxy::{fetch, was_forwarded},
};

/// How long a page of the dashboard waits for the leader.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// `GET /hoist/v1/routes`; with `wait`, once the proxies have had a moment to catch up.
pub async fn list(State(state): State<ApiState>, params: QueryParams, request: Request) -> Result<Response, ApiError> {
    let control = state.control()?;
    let waits = params.text("wait").is_some();

    if let Some(leader) = state.member.other_leader().filter(|_| !was_forwarded(&request)) {
        return Ok(match routes_of_leader(&state, &leader, waits).await {
            Some(routes) => Json(routes).into_response(),
            None => ([(hoist_docker::STALE_HEADER, "true")], Json(control.routes())).into_response(),
        });
    }

    if waits {
        control.wait_for_routes().await;
    }
    Ok(Json(control.routes()).into_response())
}

/// Returns the routes as the leader knows them or, if it does not answer soon, as this node does.
#[hoist_toolbox::boxed]
pub async fn cluster_routes(state: &ApiState) -> Vec<RouteSummary> {
    if let Some(leader) = state.member.other_leader()
        && let Ok(Some(routes)) = tokio::time::timeout(PAGE_TIMEOUT, routes_of_leader(state, &leader, false)).await
    {
        return routes;
    }
    state.member.control().map(|control| control.routes()).unwrap_or_default()
}

/// Proxies report to the leader alone.
async fn routes_of_leader(state: &ApiState, leader: &NodeId, waits: bool) -> Option<Vec<RouteSummary>> {
    let leader = state.member.control()?.node(leader.as_str()).ok()?;
    let path = if waits { "/hoist/v1/routes?wait=true" } else { "/hoist/v1/routes" };

    let routes = fetch::json(state, &leader, path).await;
    routes.inspect_err(|error| tracing::debug!("listing the routes without the leader: {error}")).ok()
}

/// `GET /hoist/v1/routes/maintenance`: the hosts in maintenance, including those that no route names.
pub async fn maintenance(State(state): State<ApiState>) -> Result<Json<BTreeSet<String>>, ApiError> {
    Ok(Json(state.control()?.hosts_in_maintenance()))
}

/// `PUT /hoist/v1/routes/maintenance/{host}`: returns the nodes that have not confirmed it.
pub async fn begin_maintenance(
    State(state): State<ApiState>,
    Path(host): Path<String>,
) -> Result<Json<Vec<String>>, ApiError> {
    Ok(Json(state.control()?.begin_maintenance(&host).await?))
}

/// `DELETE /hoist/v1/routes/maintenance/{host}`: returns the nodes that have not confirmed it.
pub async fn end_maintenance(
    State(state): State<ApiState>,
    Path(host): Path<String>,
) -> Result<Json<Vec<String>>, ApiError> {
    Ok(Json(state.control()?.end_maintenance(&host).await?))
}

/// `GET /hoist/v1/routes/acme`: the settings, without the key of the external account.
pub async fn acme(State(state): State<ApiState>) -> Result<Json<Option<AcmeSettings>>, ApiError> {
    let mut settings = state.control()?.store().view(|tables| tables.automation()?.acme.clone());
    settings.iter_mut().flat_map(|settings| &mut settings.external_account).for_each(|account| account.key.0.clear());
    Ok(Json(settings))
}

/// `PUT /hoist/v1/routes/acme`
pub async fn set_acme(
    State(state): State<ApiState>,
    JsonBody(settings): JsonBody<AcmeSettings>,
) -> Result<StatusCode, ApiError> {
    state.control()?.set_acme(Some(settings)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /hoist/v1/routes/acme`
pub async fn remove_acme(State(state): State<ApiState>) -> Result<StatusCode, ApiError> {
    state.control()?.set_acme(None).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /hoist/v1/routes/authority`: the certificate of the local authority, in PEM.
pub async fn authority(State(state): State<ApiState>) -> Result<Json<String>, ApiError> {
    Ok(Json(hoist_link::site::public_part(&state.control()?.local_authority().await?.0).to_owned()))
}
