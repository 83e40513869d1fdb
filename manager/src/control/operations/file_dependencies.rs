//! Lets commands other than `up` follow the dependencies that the file has now, as Compose does on one machine.
//!
//! The containers may be older than the file and lack a health check that it asks for. So a dependency that no `up` has
//! recorded is awaited, but fails nothing.

use std::{collections::BTreeSet, sync::Arc};

use hoist_proto::spec::{DependencyCondition, FileDependencies, Service, ServiceDependency};
use hoist_store::{StoreError, Tables, Tx};

use crate::tasks;

/// Gives services that are about to start, and those that they need, the file's dependencies.
pub(super) fn apply_to_start(
    tx: &mut Tx<'_>,
    services: &[Arc<Service>],
    file: &FileDependencies,
) -> Result<(), StoreError> {
    let names = services.iter().map(|service| service.spec.name.as_str());
    let needed = reachable(file, names.collect(), |_| true);
    let starting = needed.into_iter().filter_map(|name| follower(tx, name, file));
    let starting: Vec<_> =
        starting.filter(|other| services.iter().any(|service| is_same_project(service, other))).collect();

    // Removals come first, because a dependency may have been reversed.
    for service in &starting {
        let recorded = service.spec.depends_on.iter();
        let remaining = recorded.filter_map(|recorded| as_in_file(service, recorded, file)).collect();
        tx.modify::<Service>(&service.id, |service| service.spec.depends_on = remaining)?;
    }

    starting.iter().try_for_each(|service| add_missing(tx, service, file))
}

/// Adds the file's dependencies to services that are about to end. Their containers may still use the recorded ones.
pub(super) fn apply_to_end(
    tx: &mut Tx<'_>,
    services: &[Arc<Service>],
    file: &FileDependencies,
) -> Result<(), StoreError> {
    let ending: Vec<_> = services.iter().filter_map(|service| follower(tx, &service.spec.name, file)).collect();
    ending.iter().try_for_each(|service| add_missing(tx, service, file))
}

/// The names in a request are the client's, and may be those of another project's services.
fn is_same_project(one: &Service, other: &Service) -> bool {
    let [one, other] = [one, other].map(|service| service.spec.compose.as_ref().map(|origin| &origin.project));
    one == other
}

/// Returns the record of a service that goes by the file.
fn follower(tables: &Tables, name: &str, file: &FileDependencies) -> Option<Arc<Service>> {
    let service = tables.services().named(name)?;
    (file.contains_key(name) && tasks::is_on_one_machine(tables, &service.spec)).then(|| service.clone())
}

/// Returns what remains of a recorded dependency. The file says nothing about those on orphans and `pre_start` steps.
fn as_in_file(service: &Service, recorded: &ServiceDependency, file: &FileDependencies) -> Option<ServiceDependency> {
    if !file.contains_key(&recorded.service) {
        return Some(recorded.clone());
    }

    let wanted = file.get(&service.spec.name)?.iter().find(|wanted| wanted.service == recorded.service)?;
    let required = recorded.required && wanted.required && recorded.condition == wanted.condition;
    Some(ServiceDependency { condition: wanted.condition, required, ..recorded.clone() })
}

/// Adds the dependencies that a service lacks, also those that it has through services without containers.
fn add_missing(tx: &mut Tx<'_>, service: &Service, file: &FileDependencies) -> Result<(), StoreError> {
    let name = service.spec.name.as_str();
    let direct = file.get(name).map_or(&[][..], Vec::as_slice);
    let nearest = reachable(file, vec![name], |other| other == name || tx.services().named(other).is_none());

    let mut additions = Vec::new();
    for other in nearest.into_iter().filter_map(|other| tx.services().named(other)) {
        if other.id == service.id || !is_same_project(service, other) || tasks::depends_on(tx, other, name) {
            continue;
        }

        let given = direct.iter().find(|dependency| dependency.service == other.spec.name);
        let condition = given.map_or(DependencyCondition::ServiceStarted, |dependency| dependency.condition);
        let service = other.spec.name.clone();
        additions.push(ServiceDependency { service, condition, required: false, restart: false, own: false });
    }

    tx.modify::<Service>(&service.id, |service| {
        additions.retain(|new| service.spec.depends_on.iter().all(|recorded| recorded.service != new.service));
        service.spec.depends_on.extend(additions);
    })
}

/// Returns these services and what they depend on, following only the dependencies of those that `is_followed`.
fn reachable<'a>(
    file: &'a FileDependencies,
    mut pending: Vec<&'a str>,
    is_followed: impl Fn(&str) -> bool,
) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    while let Some(name) = pending.pop() {
        if found.insert(name) && is_followed(name) {
            pending.extend(file.get(name).into_iter().flatten().map(|dependency| dependency.service.as_str()));
        }
    }
    found
}
