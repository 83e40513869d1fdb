//! Checks the devices that services ask for: refuses what no node could ever provide.

use hoist_proto::spec::{DeviceRequest, ServiceSpec};
use hoist_scheduler::never_met;
use hoist_store::Tables;

use super::ControlError;

/// Refuses requests that no node of the cluster could meet even with all its devices free, and names the closest match.
/// A service that asks for the same as `before` is accepted, even if the node with those devices has left.
///
/// This is for whole projects, whose author waits for them. Docker's calls for one service accept it and let its tasks
/// wait, as their clients expect.
pub(super) fn check(tables: &Tables, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Result<(), ControlError> {
    if before.is_some_and(|before| requests(before) == requests(spec)) {
        return Ok(());
    }
    match unmet(tables, spec) {
        None => Ok(()),
        Some(why) => Err(ControlError::Refused(format!("service {}: {why}", spec.name))),
    }
}

/// Returns why no node could ever provide the devices that the service's tasks ask for, if that is so.
pub(super) fn unmet(tables: &Tables, spec: &ServiceSpec) -> Option<String> {
    let requests = requests(spec);
    if requests.is_empty() {
        return None;
    }
    let nodes: Vec<_> = tables.nodes().iter().map(|node| &**node).collect();
    never_met(&requests, &nodes)
}

fn requests(spec: &ServiceSpec) -> Vec<DeviceRequest> {
    spec.task.container.resources.all_requests()
}
