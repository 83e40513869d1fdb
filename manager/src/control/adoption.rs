//! Makes a project's records describe the containers that exist, before a command acts on them.
//!
//! On one machine, users, updaters and Docker's Compose create, rename, start and remove a project's containers without
//! the control plane. Nothing here touches a container.

mod reboot;
mod removal;
mod stand_in;

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

use hoist_convert::is_stand_in;
use hoist_proto::{
    id::{NodeId, TaskId},
    label,
    spec::{HealthState, Service, ServiceLifecycle, ServiceMode, Task, TaskState},
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use super::{ControlApi, ControlError, FoundContainer};
use crate::{networks::is_cluster, tasks};

/// How often the containers are listed if tasks keep changing meanwhile.
const MAX_LISTINGS: usize = 5;
/// A container with a higher number gets the first free slot.
const MAX_CONTAINER_NUMBER: u32 = 10_000;

impl ControlApi {
    /// Records what has happened to a project's containers behind the control plane's back.
    #[hoist_toolbox::boxed]
    pub async fn adopt_containers(&self, project: &str) -> Result<(), ControlError> {
        let store = &self.inner.store;
        if store.view(is_cluster) {
            return Ok(());
        }

        for _ in 0..MAX_LISTINGS {
            let before = store.view(|tables| progress_of_tasks(tables, project));
            let running = store.view(|tables| reboot::running_tasks(tables, project));
            let Some(found) = self.inner.images.containers(project).await else { return Ok(()) };
            reboot::wait_for_reports(store, running, &found).await;

            let written = store.update(|tx| {
                let is_current = progress_of_tasks(tx, project) == before;
                is_current.then(|| record(tx, project, &self.inner.node, &found)).transpose()
            });
            if written.await?.is_some() {
                return Ok(());
            }
        }
        tracing::info!(project, "the project keeps changing, so its containers are not compared with its records");
        Ok(())
    }
}

fn progress_of_tasks(tables: &Tables, project: &str) -> Vec<(TaskId, TaskState, TaskState)> {
    let tasks = tables.tasks().by(RecordIndex::Project, project);
    tasks.map(|task| (task.id.clone(), task.desired, task.status.state)).collect()
}

/// Brings the records in line with the containers that were `found` on `node`.
pub(super) fn record(
    tx: &mut Tx<'_>,
    project: &str,
    node: &NodeId,
    found: &[FoundContainer],
) -> Result<(), StoreError> {
    let mut by_service: BTreeMap<&str, Vec<&FoundContainer>> = BTreeMap::new();
    for container in found.iter().filter(|container| is_replica(container)) {
        by_service.entry(container.label(label::SERVICE).unwrap_or_default()).or_default().push(container);
    }

    for (key, containers) in &by_service {
        if tx.services().named(&hoist_convert::service_name(project, key)).is_none() {
            tracing::info!(project, service = key, "found containers of a service that has no record");
            let service = stand_in::service(tx, project, key, containers[0]);
            tx.put(service)?;
        }
    }

    let services: Vec<_> = tx.services().by(RecordIndex::Project, project).cloned().collect();
    for service in services {
        if !follows_containers(tx, &service) {
            continue;
        }

        let containers = by_service.remove(tasks::short_name(&service)).unwrap_or_default();
        let slots = assign_slots(tx, &service, containers);
        match slots.is_empty() {
            true => note_absence(tx, &service)?,
            false => note_containers(tx, &service, node, &slots)?,
        }
    }
    Ok(())
}

/// Whether Compose would take a container for one of a service's. A built image passes some of the labels on to others.
fn is_replica(container: &FoundContainer) -> bool {
    container.label(label::ONE_OFF) == Some("False")
        && container.label(label::SERVICE).is_some_and(|service| !service.is_empty())
        && container.label(label::CONFIG_HASH).is_some()
        && container.label("com.docker.swarm.task").is_none()
}

/// Whether the control plane neither decides by itself on the service's containers, nor is busy with them.
fn follows_containers(tables: &Tables, service: &Service) -> bool {
    let spec = &service.spec;
    let is_busy = |task: &Task| match (task.desired, task.status.state) {
        (TaskState::Remove, _) => true,
        (_, state) if state.is_final() => false,
        _ if task.status.has_interim_name => true,
        (TaskState::Running, TaskState::Running) => {
            task.spec.restart.is_some()
                && task.status.health == HealthState::Unhealthy
                && task.status.running_since.is_some()
        }
        (desired, state) => (desired, state) != (TaskState::Ready, TaskState::Ready),
    };
    let ServiceMode::Replicated { replicas } = spec.mode else { return false };
    let wanted = tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running).count();
    let lacks_tasks = spec.lifecycle == ServiceLifecycle::Running && wanted < replicas as usize;
    let awaits_stop = spec.lifecycle == ServiceLifecycle::Stopped && wanted > 0;

    tasks::is_on_one_machine(tables, spec)
        && spec.lifecycle != ServiceLifecycle::Removed
        && !spec.is_asleep()
        && !service.is_in_queue()
        && !lacks_tasks
        && !awaits_stop
        && !tables.tasks_of(&service.id).any(|task| is_busy(task))
}

/// Returns the container of each slot. Those of replaced tasks, which only stay to be looked at, have none.
fn assign_slots<'a>(
    tables: &Tables,
    service: &Service,
    mut containers: Vec<&'a FoundContainer>,
) -> BTreeMap<u32, &'a FoundContainer> {
    let newest = tasks::newest_by_slot(tables, &service.id);
    let held: BTreeMap<&String, u32> =
        newest.iter().filter_map(|(slot, task)| Some((container_of(task)?, *slot))).collect();
    let mut slots: BTreeMap<u32, &FoundContainer> =
        containers.iter().filter_map(|container| Some((*held.get(&container.id)?, *container))).collect();

    let known: HashSet<&String> = tables.tasks_of(&service.id).filter_map(|task| container_of(task)).collect();
    containers.retain(|container| !held.contains_key(&container.id));
    containers.sort_by_key(|container| (known.contains(&container.id), container.status.state.is_final()));

    let mut duplicates = Vec::new();
    for container in containers {
        let number = container.label(label::NUMBER).and_then(|number| number.parse().ok());
        let is_free = |number: &u32| {
            let was_replaced =
                known.contains(&container.id) && newest.get(number).is_some_and(|task| container_of(task).is_some());
            (1..=MAX_CONTAINER_NUMBER).contains(number) && !slots.contains_key(number) && !was_replaced
        };
        match number.filter(is_free) {
            Some(number) => slots.extend([(number, container)]),
            None if known.contains(&container.id) => {}
            None => duplicates.push(container),
        }
    }

    let free: Vec<u32> = (1..).filter(|slot| !slots.contains_key(slot)).take(duplicates.len()).collect();
    slots.extend(free.into_iter().zip(duplicates));
    slots
}

fn container_of(task: &Task) -> Option<&String> {
    task.status.container_id.as_ref().or(task.adopted.as_ref())
}

/// Records that all containers of a service are gone. Its definition stays, so that `start` can create them again.
fn note_absence(tx: &mut Tx<'_>, service: &Service) -> Result<(), StoreError> {
    let all: Vec<_> = tx.tasks_of(&service.id).cloned().collect();
    if is_stand_in(&service.spec) {
        all.iter().try_for_each(|task| tx.remove::<Task>(&task.id))?;
        return tx.remove::<Service>(&service.id);
    }

    // Other tasks notice by themselves, and their successors need nothing from them.
    let relies_on_container = |task: &Task| task.adopted.is_some() || task.status.state == TaskState::Ready;
    if all.iter().any(|task| relies_on_container(task)) {
        tracing::info!(service = service.spec.name, "the containers of a service have been removed");
        all.iter().try_for_each(|task| tx.remove::<Task>(&task.id))?;
        tx.modify::<Service>(&service.id, |service| service.spec.lifecycle = ServiceLifecycle::Stopped)?;
    }
    Ok(())
}

fn note_containers(
    tx: &mut Tx<'_>,
    service: &Service,
    node: &NodeId,
    slots: &BTreeMap<u32, &FoundContainer>,
) -> Result<(), StoreError> {
    let filled: BTreeSet<u32> = slots.keys().copied().collect();
    let mut spec = service.spec.clone();
    spec.mode = ServiceMode::Replicated { replicas: filled.len() as u32 };
    if let Some(origin) = &mut spec.compose {
        origin.vacant_slots = tasks::vacant_slots(&filled);
    }
    if slots.values().any(|container| !container.status.state.is_final()) {
        spec.lifecycle = ServiceLifecycle::Running;
    }

    let was_started = spec.lifecycle != service.spec.lifecycle;
    let newest = tasks::newest_by_slot(tx, &service.id);
    let mut adopting = Vec::new();
    for (slot, container) in slots {
        let holder = newest.get(slot).copied().filter(|task| container_of(task) == Some(&container.id));
        if holder.is_some_and(|task| task.name == container.name && !was_started) {
            continue;
        }

        let task = holder.cloned().unwrap_or_else(|| task_for_foreign(service, *slot, node));
        adopting.push(Task {
            name: container.name.clone(),
            desired: if spec.lifecycle == ServiceLifecycle::Stopped { TaskState::Shutdown } else { TaskState::Running },
            status: container.status.clone(),
            started_with: tasks::started_with(tx, service),
            ..task
        });
    }

    let vacated = tx.tasks_of(&service.id).filter(|task| !filled.contains(&task.slot));
    for id in vacated.map(|task| task.id.clone()).collect::<Vec<_>>() {
        tx.remove::<Task>(&id)?;
    }
    for task in adopting {
        tracing::info!(
            container = task.name,
            "adopting a container that was created, renamed or started by other means"
        );
        tasks::adopt(tx, task)?;
    }
    if spec != service.spec {
        tx.modify::<Service>(&service.id, |service| service.spec = spec)?;
    }
    Ok(())
}

/// An unhealthy container of another tool is not replaced: the recorded definition may be older than its own.
fn task_for_foreign(service: &Service, slot: u32, node: &NodeId) -> Task {
    let mut task = tasks::new_task(service, slot, Some(node.clone()), TaskId::random());
    Arc::make_mut(&mut task.spec).restart = None;
    task
}
