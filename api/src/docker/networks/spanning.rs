//! Networks with the scope `swarm`: the cluster's records of them, and this machine's part.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    body::Body,
    extract::{Request, State},
    http::{Method, StatusCode},
    middleware::Next,
    response::{IntoResponse, Response},
};
use hoist_engine::EventActor;
use hoist_network::Network;
use hoist_proto::spec::{ClusterNetwork, NetworkSpec, OVERLAY_DRIVER};
use hoist_toolbox::json;

use super::show_ipam;
use crate::{
    ApiState,
    docker::swarm,
    dto::network as dto,
    error::ApiError,
    params::QueryFilters,
    proxy::{leader, was_forwarded},
    translate::time,
};

/// The largest definition of a network that is read, in bytes.
const MAX_NETWORK_BODY_BYTES: usize = 1 << 20;

/// Returns the networks that this node knows: all of them on a manager of a cluster, none elsewhere.
pub(super) fn all(state: &ApiState) -> Vec<Arc<ClusterNetwork>> {
    if swarm::require_manager(state).is_err() {
        return Vec::new();
    }
    state.control().map(|control| control.networks()).unwrap_or_default()
}

pub(super) fn find(state: &ApiState, name: &str) -> Option<Arc<ClusterNetwork>> {
    swarm::require_manager(state).ok()?;
    state.control().ok()?.network(name).ok()
}

/// Returns whether a local network is this node's instance of one of the cluster networks in `wide`.
pub(super) fn is_local_instance(wide: &[Arc<ClusterNetwork>], network: &Network) -> bool {
    wide.iter().any(|wide| match network.overlay {
        Some(overlay) => wide.allocation.as_ref().is_some_and(|given| given.vni == overlay.vni),
        None => !wide.spans_nodes() && wide.spec.name == network.spec.name,
    })
}

/// Returns this node's instance of a cluster network, if a local task has needed it.
pub(super) async fn local_instance(state: &ApiState, wide: &Arc<ClusterNetwork>) -> Option<Network> {
    let network = state.engine.networks().inspect(&wide.spec.name).await.ok()?;
    is_local_instance(std::slice::from_ref(wide), &network).then_some(network)
}

pub(super) fn is_used(state: &ApiState, network: &ClusterNetwork) -> bool {
    let on_it = |service: &Arc<hoist_proto::spec::Service>| service.spec.task.networks.contains(&network.id);
    state.control().is_ok_and(|control| control.services().iter().any(on_it))
}

pub(super) fn matches_filters(network: &ClusterNetwork, filters: &QueryFilters) -> bool {
    filters.any("driver", |value| *value == network.spec.driver)
        && filters.any("id", |value| network.id.as_str().starts_with(value.as_str()))
        && filters.any("scope", |value| value == "swarm")
        && filters.any("type", |value| value == "custom")
        && filters.labels(&network.spec.labels)
}

pub(super) fn show(network: &ClusterNetwork) -> dto::Network {
    let spec = &network.spec;
    let mut options = spec.options.clone();
    let pools = match &network.allocation {
        Some(allocation) => {
            // Docker shows the network's VXLAN id in this option.
            let list = options.entry("com.docker.network.driver.overlay.vxlanid_list".to_owned());
            list.or_insert_with(|| allocation.vni.to_string());
            &allocation.pools
        }
        None => &spec.ipam.pools,
    };
    dto::Network {
        name: spec.name.clone(),
        id: network.id.to_string(),
        created: time::format_rfc3339(Some(network.meta.created)),
        scope: "swarm".to_owned(),
        driver: spec.driver.clone(),
        enable_ipv4: spec.enable_ipv4,
        enable_ipv6: spec.enable_ipv6,
        ipam: show_ipam(&spec.ipam, pools),
        internal: spec.internal,
        attachable: spec.attachable,
        ingress: spec.ingress,
        config_from: dto::ConfigFrom { network: spec.config_from.clone().unwrap_or_default() },
        config_only: false,
        containers: BTreeMap::new(),
        options,
        labels: hoist_proto::config_hash::without_legacy(&spec.labels),
        status: None,
    }
}

/// Sends the creation and removal of networks that span nodes to the leader; answers all other requests here.
pub async fn to_leader(State(state): State<ApiState>, request: Request, next: Next) -> Response {
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return leader::read(&state, request, next).await;
    }
    if !state.member.is_follower() || was_forwarded(&request) {
        return next.run(request).await;
    }
    let path = request.uri().path().to_owned();
    if *request.method() == Method::DELETE {
        let name = path.rsplit('/').next().unwrap_or_default();
        return match find(&state, name) {
            Some(_) => leader::to_leader(State(state), request, next).await,
            None => next.run(request).await,
        };
    }
    if *request.method() != Method::POST || path != "/networks/create" {
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    let bytes = match axum::body::to_bytes(body, MAX_NETWORK_BODY_BYTES).await {
        Ok(bytes) => bytes,
        Err(error) => return ApiError::bad_request(error.to_string()).into_response(),
    };
    let spans = json::from_slice::<dto::NetworkCreateRequest>(&bytes).is_ok_and(|body| is_requested(&body));
    let request = Request::from_parts(parts, Body::from(bytes));
    if spans { leader::to_leader(State(state), request, next).await } else { next.run(request).await }
}

/// Returns whether a request is for a network of the cluster.
pub(super) fn is_requested(body: &dto::NetworkCreateRequest) -> bool {
    body.driver == OVERLAY_DRIVER || body.scope == "swarm"
}

pub(super) async fn create(
    state: &ApiState,
    body: dto::NetworkCreateRequest,
) -> Result<(StatusCode, Json<dto::NetworkCreateResponse>), ApiError> {
    swarm::require_manager(state)?;
    if !matches!(body.scope.as_str(), "" | "swarm") {
        return Err(ApiError::bad_request(format!(
            "invalid scope {:?} for an overlay network: expected swarm",
            body.scope
        )));
    }
    if let Ok(there) = state.engine.networks().inspect(&body.name).await
        && there.spec.name == body.name
    {
        return Err(ApiError::conflict(format!("network with name {} already exists", body.name)));
    }
    // Parse it like a bridge's definition.
    let ingress = body.ingress;
    let spec = super::spec(dto::NetworkCreateRequest { scope: String::new(), ingress: false, ..body })?;
    let driver = if spec.driver.is_empty() { "bridge".to_owned() } else { spec.driver };
    let mut spec = NetworkSpec { ingress, driver, ..spec };

    let mut warnings = hoist_network::ignored_network_settings(&spec);
    if spec.driver == OVERLAY_DRIVER && (spec.config_only || spec.config_from.is_some()) {
        warnings.push(
            "--config-from and --config-only are ignored for overlay networks; use --subnet and --opt".to_owned(),
        );
        spec.config_only = false;
        spec.config_from = None;
    }

    let control = state.control()?;
    let id = control.create_network(spec.clone()).await?;
    publish(state, "create", id.as_str(), &spec);

    // Clients read the subnets at once.
    warnings.extend(control.wait_for_network(&id).await);
    let warning = warnings.join("; ");
    Ok((StatusCode::CREATED, Json(dto::NetworkCreateResponse { id: id.to_string(), warning })))
}

pub(super) async fn remove(state: &ApiState, name: &str) -> Result<StatusCode, ApiError> {
    let removed = state.control()?.remove_network(name).await?;
    publish(state, "remove", removed.id.as_str(), &removed.spec);
    Ok(StatusCode::NO_CONTENT)
}

fn publish(state: &ApiState, action: &str, id: &str, spec: &NetworkSpec) {
    let attributes = BTreeMap::from([("name".to_owned(), spec.name.clone()), ("type".to_owned(), spec.driver.clone())]);
    state.engine.events().publish("network", action, EventActor { id: id.to_owned(), attributes });
}
