//! Finds out, before a task is stopped, whether its successor could start where its data is.

use std::sync::Arc;

use hoist_proto::{
    id::NodeId,
    label,
    spec::{
        Availability, ClaimScope, Node, NodeState, Service, ServiceLifecycle, ServiceMode, Task, TaskState, WrittenData,
    },
};
use hoist_scheduler::{NoSuitableNode, ReturnTo, SchedulerSnapshot, TaskRequirements, fits, set_aside_device};
use hoist_store::Tables;

use super::{
    AffinityResolver, NodeAffinity, awaited, data,
    partitions::{is_in_partition, partition_of},
};
use crate::tasks::{is_lost, is_surplus, may_be_running, new_task, node_name};

/// Refuses a change that would stop a task and leave its successor without a node, because of where its data is.
pub(crate) fn check_change(tables: &Tables, changed: &Service) -> Result<(), String> {
    let spec = &changed.spec;
    let is_placed = spec.lifecycle != ServiceLifecycle::Removed && matches!(spec.mode, ServiceMode::Replicated { .. });
    if !is_placed || tables.nodes().len() < 2 {
        return Ok(());
    }

    let is_running = |task: &Task| task.desired <= TaskState::Running && may_be_running(tables, task);
    let is_replaced = |task: &Task| task.spec_hash != changed.spec_hash || task.spec.placement != spec.task.placement;
    // A sleeping service counts as running: it has to wake up where its data is.
    let is_asleep = tables.services().get(&changed.id).is_some_and(|there| {
        let is_changed = there.spec_hash != changed.spec_hash || there.spec.task.placement != spec.task.placement;
        is_changed && there.spec.is_asleep() && there.spec.lifecycle == ServiceLifecycle::Running
    });
    let is_needed =
        |task: &Task| if is_asleep { task.slot == 1 } else { is_running(task) && !is_surplus(changed, task) };

    let mut resolver = AffinityResolver::default();
    for task in tables.tasks_of(&changed.id) {
        let has_data = data::tie(tables, task).is_some();
        if !has_data || !is_needed(task) || is_lost(tables, task) || !is_replaced(task) {
            continue;
        }

        let successor = new_task(changed, task.slot, None, task.id.clone());
        let why = match resolver.find_data(tables, &successor, ClaimScope::of_service(spec)) {
            NodeAffinity::Data { nodes, data } => why_no_place(tables, task, &successor, &nodes, &data),
            NodeAffinity::Nowhere(why) => Some(format!("its next task would not start: {why}")),
            _ => None,
        };
        if let Some(why) = why {
            return Err(format!("service {} is left as it is, because {why}", spec.name));
        }
    }
    Ok(())
}

/// Returns why a task's successor could not start on any of the nodes that have its data, if so.
fn why_no_place(
    tables: &Tables,
    before: &Task,
    successor: &Task,
    nodes: &[NodeId],
    data: &WrittenData,
) -> Option<String> {
    let names: Vec<String> = nodes.iter().map(|node| node_name(tables, node)).collect();
    let place = format!("its {data} is on node {}", names.join(", "));
    let ways = data::ways_to_leave(data, names.first().map_or("NODE", String::as_str));

    let mut suitable: Vec<&Arc<Node>> = nodes.iter().filter_map(|id| tables.nodes().get(id)).collect();
    suitable.retain(|node| fits(&TaskRequirements::of(successor).without_devices(), node));
    if suitable.is_empty() {
        let availability = nodes.first().and_then(|id| tables.nodes().get(id)).map(|node| node.spec.availability);
        return Some(match availability {
            Some(Availability::Pause) => {
                format!("{place}, where it could not start until that node is no longer paused")
            }
            _ => format!("{place}, where it could not start ({ways})"),
        });
    }

    // With the same request, a task takes over what its predecessor had, whatever has become of the node's partition.
    if !has_same_request(before, successor) {
        suitable.retain(|node| is_in_partition(tables, successor, node));
        if suitable.is_empty() {
            return Some(format!("{place}, which is not in its partition; choose a partition with that node"));
        }
        if !suitable.iter().any(|node| fits(&TaskRequirements::of(successor), node)) {
            return Some(format!("{place}, which does not have the devices that it requests ({ways})"));
        }
    }

    if nodes.len() > 1 {
        return None;
    }
    if !awaited::has_room_to_grow(tables, before, successor) {
        return Some(format!("{place}, which has too few free CPUs or too little free memory for its new reservation"));
    }

    if let Some(why) = why_devices_stay_taken(tables, before, successor) {
        return Some(format!(
            "{place}, where other services have the devices that it needs, or they are set aside ({why})"
        ));
    }

    let why = why_device_is_withheld(tables, before).filter(|_| !finds_other_devices(tables, before, successor))?;
    Some(format!("{place}, where no other device is free, and {why}; return the device, or stop the service first"))
}

/// Returns why a task that requests other devices than its predecessor would not get them even if all jobs ended.
fn why_devices_stay_taken(tables: &Tables, before: &Task, successor: &Task) -> Option<NoSuitableNode> {
    let requests = |task: &Task| task.spec.container.resources.all_requests();
    let node = tables.nodes().get(before.node.as_ref()?).filter(|node| node.status.state == NodeState::Ready)?;
    if requests(successor).is_empty() || requests(successor) == requests(before) {
        return None;
    }

    // The same change may make the other tasks of its project smaller.
    let may_preempt = partition_of(tables, successor).is_some_and(|partition| partition.preempt);
    let may_end = |task: &Task| {
        task.id == before.id
            || task.project.is_some() && task.project == before.project
            || task.spec.container.labels.contains_key(label::JOB)
            || may_preempt && task.spec.queue.is_some()
    };

    let mut snapshot = SchedulerSnapshot::of(tables);
    for task in tables.active_tasks_on(&node.id).filter(|task| may_end(task)) {
        snapshot.apply_task_change(&task.id, None);
    }
    snapshot.place_again(successor, &node.id, ReturnTo::PausedOrDrained).err()
}

/// Returns whether two tasks ask the queue and the scheduler for the same.
fn has_same_request(one: &Task, other: &Task) -> bool {
    let own = &one.spec.container.resources;
    let theirs = &other.spec.container.resources;

    one.spec.queue == other.spec.queue
        && one.spec.placement.constraints == other.spec.placement.constraints
        && own.all_requests() == theirs.all_requests()
        && own.reserved_nano_cpus == theirs.reserved_nano_cpus
        && own.reserved_memory == theirs.reserved_memory
}

/// Returns why a running task's next container would not get one of its devices, if so.
pub(crate) fn why_device_is_withheld(tables: &Tables, task: &Task) -> Option<String> {
    let node = tables.nodes().get(task.node.as_ref()?)?;
    set_aside_device(task, node).filter(|_| may_be_running(tables, task))
}

fn finds_other_devices(tables: &Tables, before: &Task, successor: &Task) -> bool {
    let mut snapshot = SchedulerSnapshot::of(tables);
    snapshot.apply_task_change(&before.id, None);

    before.node.as_ref().is_some_and(|node| snapshot.place_again(successor, node, ReturnTo::PausedOrDrained).is_ok())
}
