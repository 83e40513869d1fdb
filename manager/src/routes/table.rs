//! Derives the table of the proxies from the records.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::spec::{
    NetworkMode, Node, NodeState, Route, RouteBackend, RouteTable, RouteTls, RoutedService, SecretText, Service,
    ServiceLifecycle, ServiceMode, Task, TaskState,
};
use hoist_store::Tables;

use super::{
    certificates, conflicts, endpoint,
    files::RouteFiles,
    owners::{self, RouteOwner},
    tls::tls_sources,
};
use crate::tasks::protection::keep_protection;

/// The routes of the cluster at one time.
#[derive(Debug, Default, PartialEq)]
pub struct RouteSnapshot {
    pub table: RouteTable,
    /// All routed hosts, with the source of each one's certificate.
    pub hosts: BTreeMap<String, RouteTls>,
    /// It needs a certificate too, although no proxy serves it.
    pub registry_host: Option<String>,
    /// The services with a paused task.
    pub(super) paused: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServingState {
    Running,
    Asleep,
    /// No task comes until a user asks for one.
    Stopped,
}

/// A service as the proxies get it.
pub(crate) struct ServedService {
    pub routed: RoutedService,
    pub state: ServingState,
}

/// Returns the services that have routes, the oldest first. Their state only decides on their tasks: if their routes were
/// left out, others would get their requests, without their rules.
pub(crate) fn served_services(tables: &Tables) -> Vec<ServedService> {
    let owners = owners::served(tables);
    let mut served = Vec::new();

    for (owner, mut routes) in owners.iter().zip(conflicts::settled(&owners)) {
        let service = tables.services().named(owner.name).filter(|service| owners::is_routed(&service.spec));
        let running = service.filter(|service| service.spec.lifecycle == ServiceLifecycle::Running);
        let state = match running {
            Some(service) if service.spec.is_asleep() => ServingState::Asleep,
            Some(service) if service.spec.mode != (ServiceMode::Replicated { replicas: 0 }) => ServingState::Running,
            _ => ServingState::Stopped,
        };

        if let Some(service) = running {
            protect_earlier_tasks(tables, service, &owners, &mut routes);
        }

        let backends = running.map(|service| backends(tables, service, &routes)).unwrap_or_default();
        served.push(ServedService { routed: RoutedService { name: owner.name.to_owned(), routes, backends }, state });
    }
    served
}

/// The tasks of the previous release rely on its rules, even if the new one checks passwords by itself.
fn protect_earlier_tasks(tables: &Tables, service: &Service, owners: &[RouteOwner<'_>], routes: &mut Vec<Route>) {
    let mut wanted = tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running);
    let has_earlier_tasks = wanted.any(|task| task.spec_hash != service.spec_hash);
    let Some(previous) = service.previous.as_ref().filter(|_| has_earlier_tasks) else { return };

    let of_others = owners.iter().filter(|owner| owner.name != service.spec.name).flat_map(|owner| &owner.routes);
    let mut guards = previous.routes.clone();
    guards.retain(|guard| !of_others.clone().any(|moved| moved.has_address_of(guard)));
    keep_protection(routes, &guards);
}

/// `containers` are those with routes of their own, which nodes serve by themselves but need certificates for.
pub(super) fn snapshot(tables: &Tables, containers: &[RoutedService]) -> RouteSnapshot {
    let mut table = RouteTable::default();
    for ServedService { routed, state } in served_services(tables) {
        if state == ServingState::Stopped {
            table.stopped.insert(routed.name.clone());
        }
        table.services.push(routed);
    }

    let hosts = tls_sources(tables, containers);
    certificates::fill(tables, &hosts, &mut table);
    let of_endpoint = endpoint::registry_host(tables).and_then(|host| tables.certificates().named(host));
    table.challenges.extend(of_endpoint.and_then(|record| record.challenge.clone()));
    fill_files(RouteFiles::stored(tables), &mut table);

    let lost = tables.nodes().iter().filter(|node| node.status.state == NodeState::Down);
    table.lost_nodes = lost.map(|node| node.id.clone()).collect();
    table.maintenance = tables.automation().map(|automation| automation.maintenance.clone()).unwrap_or_default();

    let services = table.services.iter().filter_map(|routed| tables.services().named(&routed.name));
    let tasks = services.flat_map(|service| tables.tasks_of(&service.id));
    let paused = tasks.filter(|task| task.desired == TaskState::Running && task.status.is_paused());
    let registry_host = endpoint::registry_host(tables).map(str::to_owned);
    RouteSnapshot { registry_host, paused: paused.map(|task| task.service_name.to_string()).collect(), table, hosts }
}

fn fill_files(files: RouteFiles<'_>, table: &mut RouteTable) {
    let text = |data: &[u8]| String::from_utf8_lossy(data).into_owned();
    let secret = |id: &String| Some((id.clone(), SecretText(text(&files.secret(id)?.data))));
    let routes = || table.services.iter().flat_map(|service| &service.routes);

    table.passwords = routes().filter_map(|route| secret(route.basic_auth.as_ref()?)).collect();
    table.authorities = routes().filter_map(|route| secret(&route.verify.as_ref()?.ca)).collect();

    let pages: BTreeSet<&String> = routes().flat_map(|route| route.error_pages.values()).collect();
    table.pages = pages.into_iter().filter_map(|id| Some((id.clone(), text(&files.config(id)?.data)))).collect();
}

fn backends(tables: &Tables, service: &Service, routes: &[Route]) -> Vec<RouteBackend> {
    let serving =
        tables.tasks_of(&service.id).filter(|task| task.desired == TaskState::Running && task.status.is_serving());
    let ready = serving.filter(|task| !task.is_on_trial && !task.status.is_paused());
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
