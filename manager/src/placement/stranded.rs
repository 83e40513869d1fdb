//! A node without a daemon does not learn of new containers, so its own cannot answer them. Replacing a web server there
//! would exchange one that works for one that cannot reach its database.

use hoist_proto::{
    id::{NetworkId, NodeId},
    spec::{Availability, Task, TaskState},
};
use hoist_store::Tables;

use super::{data, why_bound};
use crate::tasks::{is_exclusive, is_lost, node_argument};

/// Returns why a waiting task must not replace its predecessor, which still runs on a node that is down.
pub(crate) fn why_predecessor_stays(tables: &Tables, successor: &Task) -> Option<String> {
    let predecessor = tables.tasks().get(successor.replaces.as_ref()?).filter(|task| is_lost(tables, task))?;
    let node = tables.nodes().get(predecessor.node.as_ref()?)?;
    if !node.status.is_machine_running || node.spec.availability == Availability::Drain {
        return None;
    }

    if !runs(predecessor) || cannot_leave(tables, predecessor) {
        return None;
    }

    let needed = find_bound_neighbour(tables, &node.id, predecessor)?;
    Some(format!(
        "its container still runs on node {}, whose daemon is away, and only there can it reach {} (start the daemon; \
         to replace the container anyway: hoist node update --availability drain {})",
        node.display_name(),
        needed.name,
        node_argument(tables, &node.id)
    ))
}

fn runs(task: &Task) -> bool {
    task.desired == TaskState::Running && task.status.state == TaskState::Running
}

/// Without a daemon, not even a volume with `x-hoist-move` can leave.
fn cannot_leave(tables: &Tables, task: &Task) -> bool {
    is_exclusive(tables, task) || data::tie(tables, task).is_some() || why_bound(tables, task).is_some()
}

/// Returns a task that cannot leave the node, and that this one reaches over a network. It may do so through others, which
/// then stay as well.
fn find_bound_neighbour<'a>(tables: &'a Tables, node: &NodeId, task: &'a Task) -> Option<&'a Task> {
    // Other nodes have their own task of a global service.
    let on_node = tables.tasks_on(node).map(AsRef::as_ref);
    let mut unvisited: Vec<&Task> = on_node.filter(|other| other.slot != 0 && runs(other)).collect();
    let mut networks: Vec<&NetworkId> = task.spec.networks.iter().collect();

    while let Some(network) = networks.pop() {
        for neighbour in unvisited.extract_if(.., |other| other.spec.networks.contains(network)) {
            if cannot_leave(tables, neighbour) {
                return Some(neighbour);
            }
            networks.extend(neighbour.spec.networks.iter().filter(|other| *other != network));
        }
    }
    None
}
