//! Refuses a container whose label `hoist.route` would have no effect.
//!
//! This is for the user's sake. The agent keeps such a route from the proxy, whenever the container was created.

use std::collections::BTreeMap;

use hoist_engine::ContainerListOptions;
use hoist_proto::{
    label,
    spec::{Route, RoutedService},
};

use crate::{ApiState, error::ApiError};

type Labels = BTreeMap<String, String>;

pub(crate) async fn check(state: &ApiState, labels: &Labels) -> Result<(), ApiError> {
    if !has_own_routes(labels) {
        return Ok(());
    }
    let mut routes = Route::of_labels(labels).map_err(|error| ApiError::bad_request(error.to_string()))?;

    // Docker's Compose may recreate the containers of a service that Hoist has deployed.
    let own_service = compose_service(labels);
    let mut taken = services(state);
    if let Some(own) = taken.iter().find(|service| Some(&service.name) == own_service.as_ref()) {
        routes.retain(|route| !own.routes.iter().any(|own| own.has_address_of(route)));
    }
    taken.extend(running_containers(state, labels).await?);

    for route in routes {
        route.check_as_label(&taken).map_err(|conflict| {
            ApiError::conflict(format!(
                "cannot route {} to the container: {conflict}; choose another host or path in its label {}",
                route.address(),
                Route::LABEL
            ))
        })?;
    }
    Ok(())
}

/// Tasks and one-off containers only carry the label of their service.
fn has_own_routes(labels: &Labels) -> bool {
    labels.contains_key(Route::LABEL)
        && !labels.contains_key(label::TASK)
        && labels.get(label::ONE_OFF).is_none_or(|value| value != "True")
}

fn compose_service(labels: &Labels) -> Option<String> {
    Some(format!("{}_{}", labels.get(label::PROJECT)?, labels.get(label::SERVICE)?))
}

/// Returns the routes of services, which a worker only knows from its proxy, and that of the dashboard.
fn services(state: &ApiState) -> Vec<RoutedService> {
    let mut served = state.proxy.services();
    served.retain(|service| !service.name.starts_with("container."));

    if let Some(control) = state.member.control() {
        served.retain(|service| service.name.starts_with("daemon."));
        served.extend(control.taken_routes());
    }
    served
}

/// Leaves out the container's own project: replicas share their routes, and Compose creates a successor first, even when a
/// route moves to another service.
async fn running_containers(state: &ApiState, labels: &Labels) -> Result<Vec<RoutedService>, ApiError> {
    // An image that Compose has built passes the project's label on, but not that of a replica.
    let project = |labels: &Labels| labels.get(label::PROJECT).filter(|_| labels.contains_key(label::ONE_OFF)).cloned();
    let own_project = project(labels);
    let is_rival = |other: &Labels| has_own_routes(other) && (own_project.is_none() || project(other) != own_project);

    let containers =
        state.engine.list(ContainerListOptions { all: false, labels: vec![Route::LABEL.to_owned()] }).await?;
    let rivals = containers.iter().filter(|container| is_rival(&container.spec.labels));
    let routed = rivals.map(|container| RoutedService {
        name: format!("container.{}", container.name),
        routes: Route::of_labels(&container.spec.labels).unwrap_or_default(),
        backends: Vec::new(),
    });
    Ok(routed.collect())
}
