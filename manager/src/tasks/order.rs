//! The order in which a project's containers end and start.
//!
//! A container ends after those that depend on it, directly or not. On one machine that also holds when they are replaced,
//! and nothing starts before they have all ended.

use std::collections::HashSet;

use hoist_proto::spec::{Service, ServiceLifecycle, ServiceMode, Task, TaskState, UpdateOrder, UpdateState};
use hoist_store::{RecordIndex, Tables};

use super::{
    DependencyState, dependency_state, depends_on, is_held_by_pause, is_lost, is_on_one_machine, is_surplus,
    may_be_running, release, restarts_for, update_config, waited_for, why_stops_first,
};

/// Whether a service has a running container that is about to end, without anything having to start first.
pub(crate) fn is_ending(tables: &Tables, service: &Service) -> bool {
    let mut running =
        tables.tasks_of(&service.id).filter(|task| may_be_running(tables, task) && !is_lost(tables, task));
    if matches!(service.spec.lifecycle, ServiceLifecycle::Stopped | ServiceLifecycle::Removed) {
        return running.next().is_some();
    }

    let is_in_order = is_on_one_machine(tables, &service.spec) && !service.spec.is_asleep();
    is_in_order && running.any(|task| ends_now(tables, service, task))
}

fn ends_now(tables: &Tables, service: &Service, task: &Task) -> bool {
    if task.desired > TaskState::Running || is_surplus(service, task) {
        return true;
    }
    if service.spec.mode.is_job() || release::outlasts_dependencies(service) {
        return false;
    }

    match task.spec_hash == service.spec_hash {
        true => restarts_for(tables, service, task).is_some(),
        false => is_replaced_at_once(tables, service) && !is_held_by_pause(tables, task),
    }
}

/// Whether all of a service's old containers end before a new one starts. A rolling update keeps its own order.
fn is_replaced_at_once(tables: &Tables, service: &Service) -> bool {
    let state = service.update.as_ref().map(|update| update.state);
    let config = update_config(service);
    let is_rolling = matches!(service.spec.mode, ServiceMode::Replicated { replicas } if (1..replicas).contains(&config.parallelism));

    let mut running = tables.tasks_of(&service.id).filter(|task| task.status.state == TaskState::Running);
    let stops_first =
        config.order == UpdateOrder::StopFirst || running.all(|task| why_stops_first(tables, service, task).is_some());

    stops_first && !is_rolling && !matches!(state, Some(UpdateState::Paused | UpdateState::RollbackPaused))
}

/// Returns a service that depends on this one, directly or not, and has to end first.
pub(crate) fn stops_after<'a>(tables: &'a Tables, service: &Service) -> Option<&'a Service> {
    let mut pending = vec![service.spec.name.as_str()];
    let mut seen = HashSet::from([&service.id]);

    while let Some(name) = pending.pop() {
        for dependent in tables.dependents_of(name).filter(|dependent| seen.insert(&dependent.id)) {
            // Services from different versions of a file can form a cycle, as after `up --no-deps`.
            if is_ending(tables, dependent) && !depends_on(tables, service, &dependent.spec.name) {
                return Some(dependent);
            }
            pending.push(&dependent.spec.name);
        }
    }
    None
}

/// Returns a service for which this one waits although its own dependencies are ready.
pub(crate) fn starts_after_others<'a>(tables: &'a Tables, service: &'a Service) -> Option<&'a Service> {
    let origin = service.spec.compose.as_ref().filter(|_| is_on_one_machine(tables, &service.spec))?;

    // A `stop` of other services is no part of this start, and neither are the last requests of a routed one.
    let is_replaced = |other: &&Service| {
        let is_draining = other.spec.lifecycle == ServiceLifecycle::Running && release::is_routed(other);
        other.spec.lifecycle != ServiceLifecycle::Stopped && !is_draining && is_ending(tables, other)
    };
    let project = tables.services().by(RecordIndex::Project, &origin.project).map(AsRef::as_ref);
    let ending = project
        .filter(|other: &&Service| other.id != service.id || is_replaced_at_once(tables, other))
        .find(is_replaced);

    ending.or_else(|| indirect_dependency_on_its_way(tables, service))
}

/// Finds a service that is still starting, and on which this one depends through another that has kept running.
fn indirect_dependency_on_its_way<'a>(tables: &'a Tables, service: &'a Service) -> Option<&'a Service> {
    let is_active = |task: &Task| !task.status.state.is_final() && task.status.restart_count == 0;
    let is_starting = |other: &Service| {
        let mut wanted = tables.tasks_of(&other.id).filter(|task| task.desired <= TaskState::Running).peekable();
        let is_set_to_run = other.spec.lifecycle == ServiceLifecycle::Running && !other.spec.is_asleep();
        let is_due = |task: &Task| task.spec_hash != other.spec_hash && !is_held_by_pause(tables, task);
        is_set_to_run && (wanted.peek().is_none() || wanted.any(|task| is_active(task) || is_due(task)))
    };

    let mut pending = vec![service];
    let mut seen = HashSet::from([&service.id]);
    while let Some(next) = pending.pop() {
        for dependency in waited_for(next) {
            let Some(other) = tables.services().named(&dependency.service) else { continue };
            let is_awaited = matches!(dependency_state(tables, dependency), DependencyState::Waiting(_));
            if is_awaited && is_starting(other) && !depends_on(tables, other, &service.spec.name) {
                return Some(other);
            }
            pending.extend(seen.insert(&other.id).then_some(&**other));
        }
    }
    None
}
