//! Creates the next task of a slot.

use std::sync::Arc;

use hoist_proto::{
    clock::is_within,
    spec::{HealthState, RestartPolicy, Service, Task, TaskState},
};
use hoist_store::Tables;

use super::{ReconcileStep, decide::ReconcileContext, slot::ServiceSlot, update::is_paused};
use crate::{
    networks::is_cluster,
    tasks::{
        RestartVerdict, container_name, deployed_image, give_interim_name, is_exclusive, is_lost, is_moved,
        is_on_one_machine, may_be_running, new_task, rejection_pause, release, restarts, revision::revision_of,
        saturating_add_time, verdict,
    },
};

/// How many nodes that rejected a slot's tasks are remembered.
const MAX_REJECTIONS: usize = 8;

/// Creates a task for the slot.
pub(super) fn create(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot, cause: &str) {
    let task = successor(context, service, slot);
    context.decision.steps.push(ReconcileStep::Create { task: Box::new(task), cause: cause.to_owned() });
}

pub(super) fn successor(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot) -> Task {
    let tables = context.tables;
    let mut task = new_task(service, slot.number, slot.node.clone(), (context.new_id)());
    task.replaces = in_the_way(tables, slot).map(|other| other.id.clone());
    task.is_recovered = slot.tasks.last().is_some_and(|last| last.is_recovered);

    // While an update is paused, a slot keeps the release that it has.
    let last = slot.tasks.iter().rfind(|other| other.desired <= TaskState::Running).or(slot.tasks.last());
    if let Some(last) = last.filter(|last| is_paused(service) && !is_moved(last)) {
        (task.spec, task.spec_hash) = (last.spec.clone(), last.spec_hash.clone());
    }
    task.revision = revision_of(tables, &task);
    task.deployed_image = deployed_image::for_successor(tables, service, &task, last.map(AsRef::as_ref));

    let has_predecessor = slot.tasks.iter().any(|other| may_be_running(tables, other) && !is_lost(tables, other));
    let is_beside_old_release = slot.live(tables, service).count() > 1;
    if release::is_routed(service)
        && (has_predecessor || is_beside_old_release)
        && !release::is_named_by_others(tables, service)
    {
        give_interim_name(service, &mut task);
    } else if is_on_one_machine(tables, &service.spec) && !slot.tasks.iter().any(|other| may_be_running(tables, other))
    {
        task.name = container_name(service, slot.number);
        if let Some(last) = last.filter(|last| last.spec_hash == task.spec_hash && has_left_container(last)) {
            take_container(&mut task, last);
        }
    }
    task
}

fn has_left_container(task: &Task) -> bool {
    let status = &task.status;
    let was_removed =
        status.state == TaskState::Failed && status.health == HealthState::Unhealthy && status.exit_code.is_none();
    task.desired != TaskState::Remove && !was_removed && (status.container_id.is_some() || task.adopted.is_some())
}

/// Lets a task start its predecessor's container again, which need not have the slot's name.
fn take_container(task: &mut Task, last: &Task) {
    task.name.clone_from(&last.name);
    task.has_interim_name = last.has_interim_name;
    if last.adopted.is_some() {
        task.adopted.clone_from(&last.adopted);
        task.spec = last.spec.clone();
    }
}

/// Removes a stopped container of an earlier definition that its successor would not find. Returns whether there is one.
pub(super) fn remove_leftover(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot) -> bool {
    let Some(last) = slot.tasks.last().filter(|last| has_left_container(last)) else { return false };
    let has_other_name =
        is_on_one_machine(context.tables, &service.spec) && last.name != container_name(service, slot.number);
    if last.spec_hash == service.spec_hash || is_paused(service) || last.adopted.is_none() && !has_other_name {
        return false;
    }

    for task in slot.tasks.iter().filter(|task| task.desired != TaskState::Remove) {
        context.decision.set_desired_state(task, TaskState::Remove, "the definition changed");
    }
    true
}

/// Returns the task that may still run beside a new one. Of several, that is not always the one with the latest time of
/// creation: the leader's clock may have been set back.
fn in_the_way<'a>(tables: &Tables, slot: &'a ServiceSlot) -> Option<&'a Arc<Task>> {
    let unconfirmed = slot.tasks.iter().filter(|task| may_be_running(tables, task));
    unconfirmed
        .filter(|task| is_lost(tables, task) || is_exclusive(tables, task))
        .max_by_key(|task| (task.desired <= TaskState::Running, is_exclusive(tables, task), task.status.state))
}

/// Replaces a task that has exited, if its service's restart policy requires it; returns whether it did.
pub(super) fn restart(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot, task: &Task) -> bool {
    let is_rejected = task.status.state == TaskState::Rejected;
    // The engine handles `restart:`, but it never got to run this container. And in a cluster, another node may
    // succeed.
    let retries = is_rejected
        && service.spec.task.restart.is_none()
        && (task.spec.container.restart != RestartPolicy::No || is_cluster(context.tables));
    let (after, cause) = match verdict(service, task) {
        RestartVerdict::Restart { after, cause } => (after, cause),
        RestartVerdict::Leave if retries => (std::time::Duration::ZERO, "it was rejected".to_owned()),
        RestartVerdict::Leave => return false,
    };
    // The pause comes before the successor exists, because a node prepares a task at once and would reject it again.
    if is_rejected && is_within(task.meta.updated, rejection_pause(task), context.now) {
        context.decision.wake_at(saturating_add_time(task.meta.updated, rejection_pause(task)));
        return false;
    }
    context.decision.set_desired_state(task, TaskState::Shutdown, cause.clone());
    let mut next = successor(context, service, slot);
    let window = service.spec.task.restart.as_ref().map(|policy| policy.window).unwrap_or_default();
    next.restarts = restarts(window, task) + 1;
    next.start_after = (!after.is_zero()).then(|| saturating_add_time(context.now, after));
    if is_rejected {
        let forgotten = (task.rejected_on.len() + 1).saturating_sub(MAX_REJECTIONS);
        next.rejected_on = task.rejected_on.iter().chain(&task.node).skip(forgotten).cloned().collect();
    }
    context.decision.steps.push(ReconcileStep::Create { task: Box::new(next), cause });
    true
}
