//! A node without a daemon does not learn of new containers, so its own cannot answer them. Replacing a web server there
//! would exchange one that works for one that cannot reach its database.

use hoist_proto::spec::{Availability, Task, TaskState};
use hoist_store::Tables;

use super::why_bound;
use crate::tasks::{is_exclusive, is_lost, node_argument};

/// Returns why a waiting task must not replace its predecessor, which still runs on a node that is down.
pub(crate) fn why_predecessor_stays(tables: &Tables, successor: &Task) -> Option<String> {
    let predecessor = tables.tasks().get(successor.replaces.as_ref()?).filter(|task| is_lost(tables, task))?;
    let node = tables.nodes().get(predecessor.node.as_ref()?)?;
    if !node.status.is_machine_running || node.spec.availability == Availability::Drain {
        return None;
    }

    let runs = |task: &Task| task.desired == TaskState::Running && task.status.state == TaskState::Running;
    let cannot_leave = |task: &Task| is_exclusive(tables, task) || why_bound(tables, task).is_some();
    if !runs(predecessor) || cannot_leave(predecessor) {
        return None;
    }

    // Other nodes have their own task of a global service.
    let shares_network = |task: &Task| task.spec.networks.iter().any(|id| predecessor.spec.networks.contains(id));
    let mut neighbours = tables.tasks_on(&node.id).filter(|task| task.slot != 0 && runs(task) && shares_network(task));
    let needed = neighbours.find(|task| cannot_leave(task))?;

    Some(format!(
        "its container still runs on node {}, whose daemon is away, and only there can it reach {} (start the daemon; \
         to replace the container anyway: hoist node update --availability drain {})",
        node.display_name(),
        needed.name,
        node_argument(tables, &node.id)
    ))
}
