//! The routes of containers that are not tasks.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use hoist_engine::{Container, ContainerListOptions, ContainerStatus, FinishedJobs, HealthStatus, address_for_proxy};
use hoist_proto::{
    label,
    spec::{NetworkMode, Route, RouteBackend, RouteTable, RoutedService},
};

use super::EngineMachine;

impl EngineMachine {
    /// Adds the containers with the label of a route. A stopped one keeps the routes that nothing else has, so that
    /// their requests do not go to a shorter path.
    pub(super) async fn add_routed_containers(&self, table: &mut RouteTable) {
        let options = ContainerListOptions { all: true, labels: vec![Route::LABEL.to_owned()] };
        let mut containers = self.inner.engine.summaries(options, FinishedJobs::Omit, |container| container).await;
        containers.retain(|container| container.state.status != ContainerStatus::Created && !is_of_service(container));
        let (stopped, running): (Vec<_>, Vec<_>) = containers.iter().partition(|container| {
            !container.state.status.is_up() && container.state.status != ContainerStatus::Restarting
        });

        let mut running = self.group_replicas(&running);
        for service in &mut running {
            service.routes.retain(|route| {
                let warn = |error: &_| tracing::warn!(container = service.name, %error, "ignoring a route of a label");
                route.check_as_label(&table.services).inspect_err(warn).is_ok()
            });
        }
        table.services.extend(running.into_iter().filter(|service| !service.routes.is_empty()));

        for mut service in self.group_replicas(&stopped) {
            service.backends.clear();
            service.routes.retain(|route| route.check_as_label(&table.services).is_ok());
            if !service.routes.is_empty() && table.services.iter().all(|other| other.name != service.name) {
                table.stopped.insert(service.name.clone());
                table.services.push(service);
            }
        }
    }

    /// The replicas of a service of Docker Compose share their routes.
    fn group_replicas(&self, containers: &[&Container]) -> Vec<RoutedService> {
        let mut services: BTreeMap<String, RoutedService> = BTreeMap::new();
        for container in containers {
            let routes = Route::of_labels(&container.spec.labels);
            let routes = routes.inspect_err(|error| tracing::warn!(container = container.name, "{error}"));
            let Ok(routes) = routes else { continue };

            let name = service_name(container);
            let service =
                services.entry(name.clone()).or_insert_with(|| RoutedService { name, routes, backends: Vec::new() });
            if container.state.health.as_ref().is_none_or(|health| health.status == HealthStatus::Healthy) {
                service.backends.push(RouteBackend {
                    id: container.id.short().to_owned(),
                    node: self.inner.node.clone(),
                    container: None,
                    address: local_address(container),
                    port: None,
                });
            }
        }
        services.into_values().collect()
    }
}

fn is_of_service(container: &Container) -> bool {
    let labels = &container.spec.labels;
    labels.contains_key(label::TASK) || labels.get(label::ONE_OFF).is_some_and(|value| value == "True")
}

/// Names of real services have no dot.
fn service_name(container: &Container) -> String {
    let labels = &container.spec.labels;
    match labels.get(label::PROJECT).zip(labels.get(label::SERVICE)) {
        Some((project, service)) => format!("container.{project}-{service}"),
        None => format!("container.{}", container.name),
    }
}

/// Returns the address at which this machine reaches a running container.
pub(super) fn local_address(container: &Container) -> Option<IpAddr> {
    let address = match container.spec.network_mode {
        NetworkMode::Host => Some(Ipv4Addr::LOCALHOST.into()),
        _ => address_for_proxy(&container.endpoints),
    };
    address.filter(|_| container.state.status == ContainerStatus::Running)
}
