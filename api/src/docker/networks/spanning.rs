//! Networks that span nodes: the cluster's records of them, and this machine's part.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    body::Body,
    extract::{Request, State as With},
    http::{Method, StatusCode},
    middleware::Next,
    response::{IntoResponse, Response},
};
use hoist_engine::Actor;
use hoist_network::Network;
use hoist_proto::spec::{ClusterNetwork, NetworkSpec, OVERLAY};
use hoist_toolbox::json;

use super::show_ipam;
use crate::{
    State,
    docker::swarm,
    dto::network as dto,
    error::ApiError,
    params::Filters,
    proxy::{leader, was_passed},
    translate::time,
};

/// The largest definition of a network that is read, in bytes.
const BODY: usize = 1 << 20;

/// Returns the networks that this node knows: all of them on a manager of a cluster, none elsewhere.
pub(super) fn all(state: &State) -> Vec<Arc<ClusterNetwork>> {
    if swarm::required(state).is_err() {
        return Vec::new();
    }
    state.control().map(|control| control.networks()).unwrap_or_default()
}

pub(super) fn find(state: &State, name: &str) -> Option<Arc<ClusterNetwork>> {
    swarm::required(state).ok()?;
    state.control().ok()?.network(name).ok()
}

/// Returns whether a network of this machine is its part of one of the cluster's networks in `wide`.
pub(super) fn is_part(wide: &[Arc<ClusterNetwork>], network: &Network) -> bool {
    network.overlay.is_some_and(|overlay| {
        wide.iter().any(|wide| wide.allocation.as_ref().is_some_and(|given| given.vni == overlay.vni))
    })
}

/// Returns this machine's part of a network, if a task here has needed it.
pub(super) async fn part(state: &State, wide: &Arc<ClusterNetwork>) -> Option<Network> {
    let network = state.engine.networks().inspect(&wide.spec.name).await.ok()?;
    is_part(std::slice::from_ref(wide), &network).then_some(network)
}

pub(super) fn is_used(state: &State, network: &ClusterNetwork) -> bool {
    let on_it = |service: &Arc<hoist_proto::spec::Service>| service.spec.task.networks.contains(&network.id);
    state.control().is_ok_and(|control| control.services().iter().any(on_it))
}

pub(super) fn fits(network: &ClusterNetwork, filters: &Filters) -> bool {
    filters.any("driver", |value| value == OVERLAY)
        && filters.any("id", |value| network.id.as_str().starts_with(value.as_str()))
        && filters.any("name", |value| network.spec.name.contains(value.as_str()))
        && filters.any("scope", |value| value == "swarm")
        && filters.any("type", |value| value == "custom")
        && filters.labels(&network.spec.labels)
}

pub(super) fn show(network: &ClusterNetwork) -> dto::Network {
    let spec = &network.spec;
    let mut options = spec.options.clone();
    let pools = match &network.allocation {
        Some(allocation) => {
            // Docker shows the network's id like this.
            let list = options.entry("com.docker.network.driver.overlay.vxlanid_list".to_owned());
            list.or_insert_with(|| allocation.vni.to_string());
            &allocation.pools
        }
        None => &spec.ipam.pools,
    };
    dto::Network {
        name: spec.name.clone(),
        id: network.id.to_string(),
        created: time::moment(Some(network.meta.created)),
        scope: "swarm".to_owned(),
        driver: OVERLAY.to_owned(),
        enable_ipv4: spec.enable_ipv4,
        enable_ipv6: spec.enable_ipv6,
        ipam: show_ipam(&spec.ipam, pools),
        internal: spec.internal,
        attachable: spec.attachable,
        ingress: spec.ingress,
        config_from: dto::ConfigFrom::default(),
        config_only: false,
        containers: BTreeMap::new(),
        options,
        labels: spec.labels.clone(),
    }
}

/// Sends the creation and removal of networks that span nodes to the leader; answers all other requests here.
pub async fn to_leader(With(state): With<State>, request: Request, next: Next) -> Response {
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return leader::read(&state, request, next).await;
    }
    if state.member.other_leader().is_none() || was_passed(&request) {
        return next.run(request).await;
    }
    let path = request.uri().path().to_owned();
    if *request.method() == Method::DELETE {
        let name = path.rsplit('/').next().unwrap_or_default();
        return match find(&state, name) {
            Some(_) => leader::to_leader(With(state), request, next).await,
            None => next.run(request).await,
        };
    }
    if *request.method() != Method::POST || path != "/networks/create" {
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    let bytes = match axum::body::to_bytes(body, BODY).await {
        Ok(bytes) => bytes,
        Err(error) => return ApiError::bad_request(error.to_string()).into_response(),
    };
    let spans = json::from_slice::<dto::Create>(&bytes).is_ok_and(|body| body.driver == OVERLAY);
    let request = Request::from_parts(parts, Body::from(bytes));
    if spans { leader::to_leader(With(state), request, next).await } else { next.run(request).await }
}

pub(super) async fn create(state: &State, body: dto::Create) -> Result<(StatusCode, Json<dto::Created>), ApiError> {
    swarm::required(state)?;
    if !matches!(body.scope.as_str(), "" | "swarm") {
        return Err(ApiError::bad_request(format!(
            "invalid scope {:?} of an overlay network: expected swarm",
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
    let spec = super::spec(dto::Create { scope: String::new(), ingress: false, ..body })?;
    let spec = NetworkSpec { ingress, config_only: false, config_from: None, ..spec };
    let name = spec.name.clone();
    let id = state.control()?.create_network(spec).await?;
    publish(state, "create", id.as_str(), &name);
    Ok((StatusCode::CREATED, Json(dto::Created { id: id.to_string(), warning: String::new() })))
}

pub(super) async fn remove(state: &State, name: &str) -> Result<StatusCode, ApiError> {
    let removed = state.control()?.remove_network(name).await?;
    publish(state, "remove", removed.id.as_str(), &removed.spec.name);
    Ok(StatusCode::NO_CONTENT)
}

fn publish(state: &State, action: &str, id: &str, name: &str) {
    let attributes = BTreeMap::from([("name".to_owned(), name.to_owned()), ("type".to_owned(), OVERLAY.to_owned())]);
    state.engine.events().publish("network", action, Actor { id: id.to_owned(), attributes });
}
