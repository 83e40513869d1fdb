//! Derives the table of the proxies from the records.

use std::{collections::BTreeMap, sync::Arc};

use hoist_proto::spec::{
    CertificateIssuer, NetworkMode, Node, NodeState, Route, RouteBackend, RouteTable, RouteTls, RoutedService,
    SecretText, ServedCertificate, Service, ServiceLifecycle, Task, TaskState,
};
use hoist_store::Tables;

/// The routes of the cluster at one time.
#[derive(Debug, Default, PartialEq)]
pub struct RouteSnapshot {
    pub table: RouteTable,
    /// All routed hosts, with the source of each one's certificate.
    pub hosts: BTreeMap<String, RouteTls>,
}

/// Returns the services that have routes. A stopped one keeps its hosts, but is not served.
pub(crate) fn routed_services(tables: &Tables) -> impl Iterator<Item = (&Arc<Service>, RoutedService)> {
    let routed = tables.services().iter().filter(|service| service.spec.task.route_port.is_some());
    routed.filter(|service| service.spec.lifecycle == ServiceLifecycle::Running).map(|service| {
        let routes = service.spec.all_routes().unwrap_or_default();
        let backends = backends(tables, service, &routes);
        (service, RoutedService { name: service.spec.name.clone(), routes, backends })
    })
}

/// Returns the hosts of routes. If routes of one host differ, one that chooses a source wins.
pub(crate) fn hosts<'a>(services: impl Iterator<Item = &'a RoutedService>) -> BTreeMap<String, RouteTls> {
    let mut hosts = BTreeMap::new();
    for (host, tls) in services.flat_map(|service| &service.routes).flat_map(Route::hosts) {
        let known = hosts.entry(host.clone()).or_default();
        if *known == RouteTls::Auto {
            *known = tls;
        }
    }
    hosts
}

/// `containers` are those with routes of their own, which nodes serve by themselves but need certificates for.
pub(super) fn snapshot(tables: &Tables, containers: &[RoutedService]) -> RouteSnapshot {
    let services: Vec<RoutedService> = routed_services(tables).map(|(_, routed)| routed).collect();
    let hosts = hosts(services.iter().chain(containers));
    let secret =
        |id: &str| Some(SecretText(String::from_utf8_lossy(&tables.secrets().get(&id.parse().ok()?)?.data).into()));
    let mut table = RouteTable::default();
    for (host, tls) in &hosts {
        let record = tables.certificates().named(host);
        table.challenges.extend(record.and_then(|record| record.challenge.clone()));
        let served = match tls {
            RouteTls::Off => None,
            RouteTls::Secret(id) => secret(id).map(|pem| ServedCertificate { pem, redirects: true }),
            RouteTls::Auto | RouteTls::Local => record.and_then(|record| record.issued.as_ref()).map(|issued| {
                ServedCertificate { pem: issued.pem.clone(), redirects: issued.issuer != CertificateIssuer::Local }
            }),
        };
        table.certificates.extend(served.map(|served| (host.clone(), served)));
    }
    let protected = services.iter().flat_map(|service| &service.routes).filter_map(|route| route.basic_auth.as_ref());
    table.passwords = protected.filter_map(|id| Some((id.clone(), secret(id)?))).collect();
    table.services = services;
    RouteSnapshot { table, hosts }
}

fn backends(tables: &Tables, service: &Service, routes: &[Route]) -> Vec<RouteBackend> {
    let serving =
        tables.tasks_of(&service.id).filter(|task| task.desired == TaskState::Running && task.status.is_serving());
    let ready = serving.filter(|task| !task.is_on_trial);
    let placed = ready.filter_map(|task| Some((task, tables.nodes().get(task.node.as_ref()?)?)));

    let (silent, answering): (Vec<_>, Vec<_>) =
        placed.partition(|(_, node)| node.status.state == NodeState::Down || node.status.late);
    // A silent node may only have lost its connection to the managers.
    let mut candidates = if answering.is_empty() { silent } else { answering };

    // The last one of each slot gets its requests. An old task stands by until its successor has proved itself.
    candidates.sort_by_key(|(task, _)| {
        (task.status.hook_error.is_none(), task.spec_hash == service.spec_hash, task.meta.created)
    });
    let by_slot: BTreeMap<_, _> = candidates.into_iter().map(|(task, node)| (task.slot_key(), (task, node))).collect();
    by_slot.into_values().map(|(task, node)| backend(task, node, routes)).collect()
}

fn backend(task: &Task, node: &Node, routes: &[Route]) -> RouteBackend {
    let address = match task.spec.container.network_mode {
        NetworkMode::Host => node.data_path(),
        _ => task.mesh().and_then(|given| given.addresses.first().copied()),
    };

    RouteBackend {
        id: task.id.to_string(),
        node: node.id.clone(),
        container: task.status.container_id.clone(),
        address,
        port: task.spec.route_port.filter(|port| routes.iter().all(|route| route.port != *port)),
    }
}
