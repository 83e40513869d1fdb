//! Stops tasks for work on their data, such as a backup, so that the project runs as before once that is done.

use std::{collections::BTreeSet, sync::Arc};

use hoist_proto::{
    id::{ServiceId, TaskId},
    spec::{DependencyCondition, NamespaceMode, NetworkMode, Service, ServiceLifecycle, ServiceMode, Task, TaskState},
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use super::{DependencyState, dependency_state, depends_on, is_on_one_machine, is_unreachable, may_start};

/// Tells tasks to stop, with those that would be left in their dead namespaces.
pub(crate) fn interrupt(tx: &mut Tx<'_>, ids: &[TaskId]) -> Result<(), StoreError> {
    let mut stopping = Vec::new();
    let mut pending: Vec<Arc<Task>> = ids.iter().filter_map(|id| tx.tasks().get(id)).cloned().collect();
    while let Some(task) = pending.pop() {
        if task.desired <= TaskState::Running && !stopping.contains(&task.id) {
            pending.extend(namespace_guests(tx, &task));
            allow_return(tx, &task)?;
            stopping.push(task.id.clone());
        }
    }

    stopping.iter().try_for_each(|id| tx.modify::<Task>(id, |task| task.desired = TaskState::Shutdown))
}

/// Returns those of the tasks on which none of the others depends.
pub(crate) fn first_to_stop(tables: &Tables, ids: &[TaskId]) -> Vec<TaskId> {
    let service_of = |id: &TaskId| tables.services().get(&tables.tasks().get(id)?.service);
    let mut services: Vec<_> = ids.iter().filter_map(service_of).collect();
    services.dedup_by_key(|service| service.id.clone());

    let has_to_wait = |own: &Arc<Service>| {
        services
            .iter()
            .any(|other| depends_on(tables, other, &own.spec.name) && !depends_on(tables, own, &other.spec.name))
    };
    ids.iter().filter(|id| !service_of(id).is_some_and(has_to_wait)).cloned().collect()
}

/// Returns a task in its first run whose completion a service awaits, such as a migration, and that would be cut short or
/// lose a dependency if these tasks stopped.
pub(crate) fn unfinished_one_shot<'a>(tables: &'a Tables, ids: &[TaskId]) -> Option<&'a Task> {
    let stopping: Vec<_> = ids.iter().filter_map(|id| tables.tasks().get(id)).collect();
    let projects: BTreeSet<_> = stopping.iter().filter_map(|task| task.project.as_ref()).collect();

    let is_in_first_run = |task: &&Task| {
        let is_under_way = task.status.state >= TaskState::Assigned && !task.status.state.is_final();
        let has_failed = task.restarts > 0 || task.status.restart_count > 0;
        task.desired == TaskState::Running && is_under_way && !has_failed && !is_unreachable(tables, task)
    };
    let is_awaited = |task: &&Task| {
        let mut dependencies = tables.dependents_of(&task.service_name).flat_map(|other| &other.spec.depends_on);
        dependencies.any(|dependency| {
            *dependency.service == *task.service_name
                && dependency.condition == DependencyCondition::ServiceCompletedSuccessfully
        })
    };
    let is_affected = |task: &&Task| {
        let Some(service) = tables.services().get(&task.service) else { return false };
        stopping.iter().any(|other| other.id == task.id || depends_on(tables, service, &other.service_name))
    };

    let all = projects.into_iter().flat_map(|project| tables.tasks().by(RecordIndex::Project, project));
    all.map(AsRef::as_ref).filter(is_in_first_run).filter(is_awaited).find(is_affected)
}

/// Lets interrupted services return without a dependency that a user stops or removes meanwhile. On one machine, a service
/// that is set to run and does not has been interrupted, unless a command is `starting` it.
pub(crate) fn release_dependents(
    tx: &mut Tx<'_>,
    ending: &Service,
    starting: &BTreeSet<ServiceId>,
) -> Result<(), StoreError> {
    let is_interrupted = |service: &&Arc<Service>| {
        let has_replicas = service.spec.mode != ServiceMode::Replicated { replicas: 0 };
        let is_set_to_run = service.spec.lifecycle == ServiceLifecycle::Running && has_replicas;
        let mut wanted = tx.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running).peekable();
        let is_down = wanted.peek().is_none() || wanted.any(|task| task.status.state < TaskState::Running);
        is_set_to_run && is_down && is_on_one_machine(tx, &service.spec) && !starting.contains(&service.id)
    };
    let interrupted = tx.dependents_of(&ending.spec.name).filter(is_interrupted);

    for mut service in interrupted.map(|service| (**service).clone()).collect::<Vec<_>>() {
        let was_alone = std::mem::replace(&mut service.spec.start_alone, true);
        for dependency in &mut service.spec.depends_on {
            dependency.own = (dependency.own || !was_alone) && dependency.service != ending.spec.name;
        }

        tracing::info!(service = service.spec.name, dependency = ending.spec.name, "no longer awaiting a dependency");
        tx.put(service)?;
    }
    Ok(())
}

/// Makes the successors of tasks that have stopped earlier wait for these, on which they depend. No node has them yet.
pub(crate) fn hold_back_dependents(tx: &mut Tx<'_>, stopping: &[TaskId]) -> Result<(), StoreError> {
    let mut held = Vec::new();
    for task in stopping.iter().filter_map(|id| tx.tasks().get(id)) {
        let Some(project) = &task.project else { continue };
        let needs_task = |other: &&Arc<Task>| {
            tx.services().get(&other.service).is_some_and(|service| depends_on(tx, service, &task.service_name))
        };

        let others = tx.tasks().by(RecordIndex::Project, project);
        let unplaced =
            others.filter(|other| other.desired == TaskState::Running && other.status.state < TaskState::Assigned);
        held.extend(unplaced.filter(needs_task).map(|other| other.id.clone()));
    }

    held.iter().try_for_each(|id| tx.modify::<Task>(id, |task| task.desired = TaskState::Ready))
}

fn namespace_guests(tables: &Tables, owner: &Task) -> Vec<Arc<Task>> {
    let is_guest = |task: &&Arc<Task>| {
        let container = &task.spec.container;
        let namespace = NamespaceMode::Container(owner.name.clone());
        container.network_mode == NetworkMode::Container(owner.name.clone())
            || container.namespaces.pid == namespace
            || container.namespaces.ipc == namespace
    };

    let dependents = tables.dependents_of(&owner.service_name).flat_map(|service| tables.tasks_of(&service.id));
    let running = dependents.filter(|task| task.node == owner.node && task.status.state == TaskState::Running);
    running.filter(is_guest).cloned().collect()
}

/// Keeps a running task's successor from waiting for dependencies that it does without now, such as a stopped one.
fn allow_return(tx: &mut Tx<'_>, task: &Task) -> Result<(), StoreError> {
    let Some(service) = tx.services().get(&task.service) else { return Ok(()) };
    if task.status.state != TaskState::Running || task.spec_hash != service.spec_hash || may_start(tx, service) {
        return Ok(());
    }

    let mut service = (**service).clone();
    service.spec.start_alone = true;
    for dependency in &mut service.spec.depends_on {
        dependency.own = dependency_state(tx, dependency) == DependencyState::Met;
    }

    tracing::info!(service = service.spec.name, "the service will start again without its unmet dependencies");
    tx.put(service)
}
