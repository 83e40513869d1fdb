//! Who has which routes.

use hoist_proto::{
    clock::Timestamp,
    label,
    spec::{Route, ServiceLifecycle, ServiceSpec},
};
use hoist_store::Tables;

/// A service with its routes.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct RouteOwner<'a> {
    pub name: &'a str,
    pub project: &'a str,
    pub since: Timestamp,
    pub routes: Vec<Route>,
}

impl<'a> RouteOwner<'a> {
    pub fn new(tables: &Tables, spec: &'a ServiceSpec) -> Self {
        let project = spec.compose.as_ref().map(|origin| &origin.project).or(spec.labels.get(label::STACK));
        Self {
            name: &spec.name,
            project: project.unwrap_or(&spec.name),
            since: tables.services().named(&spec.name).map_or(Timestamp::MAX, |service| service.meta.created),
            routes: spec.all_routes().unwrap_or_default(),
        }
    }
}

pub(super) fn is_routed(spec: &ServiceSpec) -> bool {
    spec.task.route_port.is_some() && spec.lifecycle != ServiceLifecycle::Removed
}

/// Returns the routed services as they are once `changed` is written, the oldest first.
pub(super) fn with_changes<'a>(tables: &'a Tables, changed: &[&'a ServiceSpec]) -> Vec<RouteOwner<'a>> {
    let stored = tables.services().iter().map(|service| &service.spec).filter(|spec| is_routed(spec));
    let unchanged = stored.filter(|stored| changed.iter().all(|spec| spec.name != stored.name));
    let specs = unchanged.chain(changed.iter().copied().filter(|spec| is_routed(spec)));

    let mut owners: Vec<_> = specs.map(|spec| RouteOwner::new(tables, spec)).collect();
    owners.sort_by_key(|owner| (owner.since, owner.name));
    owners
}

/// Returns the projects that serve or redirect a host, or else this wildcard of it.
pub(crate) fn projects_of_host(tables: &Tables, host: &String, wildcard: Option<&String>) -> Vec<String> {
    let has_host = |owner: &RouteOwner<'_>| {
        owner.routes.iter().flat_map(Route::hosts).any(|(routed, _)| routed == host || Some(routed) == wildcard)
    };
    served(tables).into_iter().filter(has_host).map(|owner| owner.project.to_owned()).collect()
}

/// Returns all whose routes are served, the oldest first. A removed service keeps the addresses that no other has taken.
pub(super) fn served(tables: &Tables) -> Vec<RouteOwner<'_>> {
    let specs = tables.services().iter().map(|service| &service.spec);
    let leaving = specs.filter(|spec| spec.task.route_port.is_some() && spec.lifecycle == ServiceLifecycle::Removed);
    let held = tables.automation().into_iter().flat_map(|automation| &automation.held_routes);
    let held = held.map(|(name, held)| RouteOwner {
        name,
        project: &held.project,
        since: held.since,
        routes: held.routes.clone(),
    });

    let mut owners = with_changes(tables, &[]);
    for mut removed in leaving.map(|spec| RouteOwner::new(tables, spec)).chain(held) {
        let taken = || owners.iter().flat_map(|owner| &owner.routes);
        removed.routes.retain(|route| !taken().any(|other| other.has_address_of(route)));
        for route in &mut removed.routes {
            route
                .redirect_from
                .retain(|host| !taken().any(|other| other.host == *host || other.redirect_from.contains(host)));
        }

        if !removed.routes.is_empty() && owners.iter().all(|owner| owner.name != removed.name) {
            owners.push(removed);
        }
    }
    owners.sort_by_key(|owner| (owner.since, owner.name));
    owners
}
