//! Routes that outlive their service's record.
//!
//! `compose rm` deletes the record of a service. Without its routes, a route with a shorter path would get its requests,
//! and would not ask for its password.

use std::collections::BTreeMap;

use hoist_proto::{
    protocol::Protocol,
    spec::{Automation, HeldRoutes, Route, Service},
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use super::owners::{self, RouteOwner};

/// Keeps some routes of a service that is about to be removed.
pub(crate) fn hold(tx: &mut Tx<'_>, service: &Service, is_kept: impl Fn(&Route) -> bool) -> Result<(), StoreError> {
    let RouteOwner { name, project, since, .. } = RouteOwner::new(tx, &service.spec);
    // Those of labels have no rules, and another tool's containers may take them over.
    let routes: Vec<Route> = service.spec.routes.iter().filter(|route| is_kept(route)).cloned().collect();
    if routes.is_empty() || !owners::is_routed(&service.spec) || tx.protocol() < Protocol::ROUTE_RULES {
        return Ok(());
    }

    change(tx, |held| held.extend([(name.to_owned(), HeldRoutes { project: project.to_owned(), since, routes })]))
}

/// Returns the names of the project's services whose routes are held.
pub(crate) fn of_project(tables: &Tables, project: &str) -> Vec<String> {
    all(tables).filter(|(_, held)| held.project == project).map(|(name, _)| name.clone()).collect()
}

/// Returns the ids of the secrets and configs that held routes use.
pub(crate) fn files(tables: &Tables) -> impl Iterator<Item = &String> {
    let routes = all(tables).flat_map(|(_, held)| &held.routes);
    routes.flat_map(|route| route.secrets().chain(route.error_pages.values()))
}

pub(crate) fn release(tx: &mut Tx<'_>, services: &[String]) -> Result<(), StoreError> {
    if services.is_empty() {
        return Ok(());
    }
    change(tx, |held| held.retain(|name, _| !services.contains(name)))
}

pub(crate) fn release_project(tx: &mut Tx<'_>, project: &str) -> Result<(), StoreError> {
    let services = of_project(tx, project);
    release(tx, &services)
}

/// Releases the routes of projects that have no service left, unless another project would get their protected requests.
pub(crate) fn release_abandoned(tx: &mut Tx<'_>) -> Result<(), StoreError> {
    let is_enclosed = |route: &Route| {
        let wildcard = Route::wildcard_of(&route.host);
        let mut others = owners::with_changes(tx, &[]).into_iter().flat_map(|owner| owner.routes);
        others.any(|other| other.encloses(route) || wildcard.as_ref() == Some(&other.host))
    };
    let is_needed = |held: &HeldRoutes| {
        tx.services().by(RecordIndex::Project, &held.project).next().is_some()
            || held.routes.iter().any(|route| route.is_protected() && is_enclosed(route))
    };

    let abandoned: Vec<String> = all(tx).filter(|(_, held)| !is_needed(held)).map(|(name, _)| name.clone()).collect();
    for service in &abandoned {
        tracing::info!(service, "releasing the routes of a removed service, as its project has no other");
    }
    release(tx, &abandoned)
}

fn all(tables: &Tables) -> impl Iterator<Item = (&String, &HeldRoutes)> {
    tables.automation().into_iter().flat_map(|automation| &automation.held_routes)
}

fn change(tx: &mut Tx<'_>, change: impl FnOnce(&mut BTreeMap<String, HeldRoutes>)) -> Result<(), StoreError> {
    let Some(cluster) = tx.cluster() else { return Ok(()) };
    let mut automation = tx.automation().map_or_else(|| Automation::new(cluster.id.clone()), |there| (**there).clone());

    change(&mut automation.held_routes);
    tx.put(automation)
}
