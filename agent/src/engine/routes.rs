//! Completes the leader's table for this node's proxy: with the addresses of local containers, and with the routes of
//! containers that are not tasks.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use hoist_engine::{Container, ContainerListOptions, ContainerStatus, HealthStatus, address_for_proxy};
use hoist_proto::{
    label,
    spec::{NetworkMode, ProxyReport, Route, RouteBackend, RouteTable, RouteTarget, RoutedService, Task},
};
use hoist_proxy::{Proxy, ProxyState};
use hoist_toolbox::{blocking, json};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::{EngineMachine, secrets::SealedFile};

pub(super) struct NodeRoutes {
    proxy: Proxy,
    /// The leader's table; `None` until it is known.
    table: watch::Sender<Option<RouteTable>>,
    report: watch::Sender<ProxyReport>,
    containers_changed: Notify,
}

impl NodeRoutes {
    pub fn new(proxy: Proxy) -> Self {
        Self {
            proxy,
            table: watch::Sender::default(),
            report: watch::Sender::default(),
            containers_changed: Notify::new(),
        }
    }

    pub fn reports(&self) -> watch::Receiver<ProxyReport> {
        self.report.subscribe()
    }

    pub fn set_table(&self, table: RouteTable) {
        self.table.send_replace(Some(table));
    }

    /// `id` and `labels` are those of a container whose state has changed.
    pub fn note_container_event(&self, id: &str, labels: &BTreeMap<String, String>) {
        let is_backend = |table: &RouteTable| {
            let mut backends = table.services.iter().flat_map(|service| &service.backends);
            backends.any(|backend| backend.address.is_none() && backend.container.as_deref() == Some(id))
        };
        if labels.contains_key(Route::LABEL) || self.table.borrow().as_ref().is_some_and(is_backend) {
            self.containers_changed.notify_one();
        }
    }

    async fn report_state(&self) {
        let (mut states, settings) = (self.proxy.state(), self.proxy.settings());
        loop {
            let ProxyState { status, error } = states.borrow_and_update().clone();
            self.report.send_modify(|report| {
                (report.version, report.error, report.draining) = (status.version, error, status.draining);
                (report.http_port, report.https_port) = (settings.http_port, settings.https_port);
                report.awaited = status.awaited;
                report.load = status.services.into_iter().map(|(service, traffic)| (service, traffic.load)).collect();
            });
            // The handle that this holds keeps the sender.
            let _ = states.changed().await;
        }
    }
}

impl EngineMachine {
    /// Returns where the proxies will connect to a task, if it has a route.
    pub(super) fn route_target(&self, task: &Task) -> Option<RouteTarget> {
        let port = task.spec.route_port?;
        let address = match task.spec.container.network_mode {
            NetworkMode::Host => self.inner.records.data_path().or(Some(Ipv4Addr::LOCALHOST.into())),
            _ => task.mesh().and_then(|given| given.addresses.first().copied()),
        };
        Some(RouteTarget { address, port })
    }

    /// Keeps the proxy's table up to date; runs until cancelled.
    pub(super) async fn serve_routes(&self, cancel: CancellationToken) {
        let work = async { tokio::join!(self.configure_proxy(), self.save_routes(), self.inner.routes.report_state()) };
        cancel.run_until_cancelled(work).await;
    }

    async fn configure_proxy(&self) {
        let (routes, mut tables) = (&self.inner.routes, self.inner.routes.table.subscribe());
        loop {
            let table = tables.borrow_and_update().clone();
            if let Some(mut table) = table {
                for backend in table.services.iter_mut().flat_map(|service| &mut service.backends) {
                    if let Some(id) = backend
                        .container
                        .as_ref()
                        .filter(|_| backend.address.is_none() && backend.node == self.inner.node)
                    {
                        backend.address = self.inner.engine.inspect(id).await.ok().as_ref().and_then(address);
                    }
                }
                let containers = self.routed_containers().await;
                table.services.extend(containers.iter().cloned());
                routes.proxy.configure(table);
                routes.report.send_if_modified(|report| {
                    std::mem::replace(&mut report.containers, containers) != report.containers
                });
            }
            tokio::select! {
                _ = tables.changed() => {}
                () = routes.containers_changed.notified() => {}
            }
        }
    }

    /// Returns the containers with the label of a route. The replicas of a service of Docker Compose share their routes.
    async fn routed_containers(&self) -> Vec<RoutedService> {
        let options = ContainerListOptions { all: false, labels: vec![Route::LABEL.to_owned()] };
        let mut services: BTreeMap<String, RoutedService> = BTreeMap::new();
        for container in self.inner.engine.list(options).await.unwrap_or_default() {
            let labels = &container.spec.labels;
            if labels.contains_key(label::TASK) || labels.get(label::ONE_OFF).is_some_and(|value| value == "True") {
                continue;
            }
            let routes =
                Route::of_labels(labels).inspect_err(|error| tracing::warn!(container = container.name, "{error}"));
            let Ok(routes) = routes else { continue };
            let of_project = labels.get(label::PROJECT).zip(labels.get(label::SERVICE));
            // Names of services have no dot.

            let name = of_project.map_or(container.name.clone(), |(project, service)| format!("{project}-{service}"));
            let name = format!("container.{name}");
            let service =
                services.entry(name.clone()).or_insert_with(|| RoutedService { name, routes, backends: Vec::new() });
            if container.state.health.as_ref().is_none_or(|health| health.status == HealthStatus::Healthy) {
                let (id, node) = (container.id.short().to_owned(), self.inner.node.clone());
                service.backends.push(RouteBackend {
                    id,
                    node,
                    container: None,
                    address: address(&container),
                    port: None,
                });
            }
        }
        services.into_values().chain(self.routed_dashboard()).collect()
    }

    fn routed_dashboard(&self) -> Option<RoutedService> {
        let (routes, node) = (self.inner.routes.proxy.settings().dashboard_routes.clone(), self.inner.node.clone());
        let backend = RouteBackend {
            id: "dashboard".into(),
            node,
            container: None,
            address: Some(Ipv4Addr::LOCALHOST.into()),
            port: None,
        };
        (!routes.is_empty()).then(|| RoutedService { name: "daemon.dashboard".into(), routes, backends: vec![backend] })
    }

    /// Restores the table after a reboot, when no manager may answer, and saves each new one like the tasks' secrets.
    async fn save_routes(&self) {
        let (mut tables, dir) = (self.inner.routes.table.subscribe(), self.inner.dir.clone());
        let saved = blocking(move || SealedFile::ROUTES.load(&dir)).await.ok().flatten();
        let saved = saved.and_then(|bytes| json::from_slice::<RouteTable>(&bytes).ok());
        let mut is_saved = saved.is_some();
        self.inner.routes.table.send_if_modified(|table| table.is_none() && std::mem::replace(table, saved) != *table);
        while tables.changed().await.is_ok() {
            let Some(may_save) = self.inner.records.lock_state().may_save_secrets else { continue };
            let table = tables.borrow_and_update().clone().filter(|table| may_save && !table.services.is_empty());
            if std::mem::replace(&mut is_saved, table.is_some()) || table.is_some() {
                let (dir, bytes) = (self.inner.dir.clone(), table.and_then(|table| serde_json::to_vec(&table).ok()));
                if let Err(error) = blocking(move || SealedFile::ROUTES.save(&dir, bytes.as_deref())).await {
                    tracing::warn!(%error, "cannot save the routes");
                }
            }
        }
    }
}

/// Returns the address at which this machine reaches a running container.
fn address(container: &Container) -> Option<IpAddr> {
    let address = match container.spec.network_mode {
        NetworkMode::Host => Some(Ipv4Addr::LOCALHOST.into()),
        _ => address_for_proxy(&container.endpoints),
    };
    address.filter(|_| container.state.status == ContainerStatus::Running)
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::RouteTable>("agent-routes");
    }
}
