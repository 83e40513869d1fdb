//! What a service needs from its node, but only the node knows to have. It is asked before the service's data goes there.

use hoist_proto::{
    label,
    spec::{NodePrerequisites, Service, Task},
};
use hoist_store::Tables;

use super::{affinity::unmanaged_companions, moves};

/// Returns what the services that mount these volumes need.
pub(crate) fn of_users(tables: &Tables, volumes: &[String]) -> Vec<NodePrerequisites> {
    let users = volumes.iter().flat_map(|name| moves::users(tables, name));
    let services = users.filter(|service| !service.spec.labels.contains_key(label::JOB));

    services.map(|service| of_service(tables, service)).collect()
}

pub(crate) fn of_service(tables: &Tables, service: &Service) -> NodePrerequisites {
    let task = &service.spec.task;
    let networks = task.networks.iter().filter_map(|id| tables.networks().get(id));
    let devices = task.container.resources.devices.iter().map(|device| &device.host);

    NodePrerequisites {
        service: service.spec.name.clone(),
        networks: networks.filter(|network| network.external).map(|network| network.spec.name.clone()).collect(),
        // The others are CDI names, which the scheduler knows.
        devices: devices.filter(|path| path.starts_with('/')).cloned().collect(),
        containers: unmanaged_companions(tables, service).map(str::to_owned).collect(),
    }
}

/// Names an external network of a task that no other node is known to have. A node shows that by running a task on it.
pub(crate) fn why_may_not_move(tables: &Tables, task: &Task) -> Option<String> {
    let networks = task.spec.networks.iter().filter_map(|id| tables.networks().get(id));
    let mut external = networks.filter(|network| network.external && task.slot != 0);

    let own = external.find(|network| {
        let mut users = tables.tasks().iter().filter(|other| other.spec.networks.contains(&network.id));
        !users.any(|other| other.node != task.node && other.status.running_since.is_some())
    })?;
    Some(format!("no other node is known to have its network {}; it starts once one has it", own.spec.name))
}
