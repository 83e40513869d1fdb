//! Deletes the records of finished tasks: at once when their container is gone, and otherwise when they exceed the
//! history limit.

use std::collections::BTreeMap;

use hoist_proto::label;
use hoist_proto::spec::{Service, Task, TaskState};

use super::{ReconcileStep, decide::ReconcileContext};
use crate::tasks::{is_exclusive, is_lost, is_unreachable};

const DEFAULT_HISTORY_LIMIT: u32 = 5;

pub(crate) fn run(context: &mut ReconcileContext<'_>, service: &Service) {
    let tables = context.tables;
    let limit = tables.cluster().map_or(DEFAULT_HISTORY_LIMIT, |cluster| cluster.task_history_limit) as usize;
    // The last task's container is taken over by its successor; the node must know the successor before the old record
    // is deleted. A session's last container has its files.
    let is_session = service.spec.labels.contains_key(label::SESSION);
    let keeps_last = service.spec.compose.is_some() || is_session;
    let limit = if keeps_last { limit.max(1) } else { limit };
    let desired_now = |task: &Task, steps: &[ReconcileStep]| {
        steps
            .iter()
            .rev()
            .find_map(|step| match step {
                ReconcileStep::Desire { task: id, desired, .. } if *id == task.id => Some(*desired),
                _ => None,
            })
            .unwrap_or(task.desired)
    };
    let mut over: BTreeMap<(u32, Option<String>), Vec<&Task>> = BTreeMap::new();
    let mut forget: Vec<(&Task, &str)> = Vec::new();
    for task in tables.tasks_of(&service.id) {
        let desired = desired_now(task, &context.decision.steps);
        // A global service's task has its node from the beginning, but that only hears of it once it is assigned.
        let is_unplaced = task.node.is_none() || task.slot == 0 && task.status.state < TaskState::Assigned;
        let unseen = is_unplaced && desired > TaskState::Running;
        if is_unreachable(tables, task) && is_exclusive(tables, task) {
            // The task's record keeps other tasks from starting until it has provably stopped.
            continue;
        }

        // A node only removes a session's container on this order, so the order has to wait for the node.
        let awaits_node = is_session && task.node.as_ref().is_some_and(|node| tables.nodes().get(node).is_some());
        if task.status.state == TaskState::Remove || unseen {
            forget.push((task, "its container is gone"));
        } else if desired == TaskState::Remove && is_lost(tables, task) && !awaits_node {
            forget.push((task, "its node is down"));
        } else if desired == TaskState::Shutdown && (task.status.state.is_final() || is_lost(tables, task)) {
            let node = (task.slot == 0).then(|| task.node.as_ref().map(ToString::to_string)).flatten();
            over.entry((task.slot, node)).or_default().push(task);
        }
    }
    for tasks in over.values_mut() {
        tasks.sort_by_key(|task| (task.meta.created, task.meta.version));
        let surplus = tasks.len().saturating_sub(limit);
        for task in tasks.iter().take(surplus) {
            // A task's own container is removed with it; a compose service's was taken over by its successor.
            let has_container = service.spec.compose.is_none() && task.status.container_id.is_some();
            if has_container && !is_lost(tables, task) {
                context.decision.set_desired_state(task, TaskState::Remove, "older ones are not kept");
            } else {
                forget.push((*task, "older ones are not kept"));
            }
        }
    }
    for (task, cause) in forget {
        context.decision.steps.retain(|step| !matches!(step, ReconcileStep::Desire { task: id, .. } if *id == task.id));
        context.decision.delete_task(task, cause);
    }
}
