//! Addresses on the routing mesh for routed tasks that are older than their cluster. Their nodes connect them while they
//! run, so that the proxies of other nodes reach them.

use hoist_proto::{
    id::{NetworkId, ServiceId, TaskId},
    protocol::Protocol,
    spec::{NetworkAddresses, NetworkMode, Task, TaskState},
};
use hoist_store::{StoreError, Tables, Tx};

use super::memory::AllocatorState;

pub(super) fn allocate(
    tx: &mut Tx<'_>,
    memory: &mut AllocatorState,
    service: &ServiceId,
    mesh: &NetworkId,
) -> Result<(), StoreError> {
    let tasks: Vec<TaskId> =
        tx.tasks_of(service).filter(|task| needs_address(tx, task)).map(|task| task.id.clone()).collect();

    for id in tasks {
        match memory.take(mesh, id.as_str(), None) {
            Ok(addresses) => {
                let given = NetworkAddresses { network: mesh.clone(), addresses, names: Vec::new() };
                tx.modify::<Task>(&id, |task| task.addresses.push(given))?;
            }
            Err(why) => tracing::warn!(task = %id, "only its own node serves the task's routes: {why}"),
        }
    }
    Ok(())
}

fn needs_address(tables: &Tables, task: &Task) -> bool {
    let is_routed = task.spec.route_port.is_some() && task.spec.container.network_mode == NetworkMode::Networks;
    let is_active =
        task.desired <= TaskState::Running && task.status.state > TaskState::New && !task.status.state.is_final();

    // An older agent would not connect the container, and its proxy would lose it.
    let node = task.node.as_ref().and_then(|id| tables.nodes().get(id));
    let can_connect =
        task.adopted.is_none() && node.is_none_or(|node| node.description.protocol >= Protocol::ROUTE_RULES);

    is_routed && is_active && can_connect && task.mesh().is_none()
}
