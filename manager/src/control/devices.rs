//! Validates the device requests of services, and rejects those that no node could ever satisfy.

use hoist_proto::spec::{DeviceRequest, ServiceSpec};
use hoist_scheduler::why_devices_unsatisfiable;
use hoist_store::Tables;

use super::ControlError;

/// Refuses requests that no node of the cluster could meet even with all its devices free, and names the closest match.
/// A service that asks for the same as `before` is accepted, even if the node with those devices has left.
///
/// This applies to whole projects, where the user waits for the result. Docker's API for a single service accepts the
/// request and leaves its tasks pending, as its clients expect.
pub(super) fn check(tables: &Tables, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Result<(), ControlError> {
    if before.is_some_and(|before| requests(before) == requests(spec)) {
        return Ok(());
    }
    match why_unsatisfiable(tables, spec) {
        None => Ok(()),
        Some(why) => Err(ControlError::Refused(format!("service {}: {why}", spec.name))),
    }
}

/// Returns why no node could ever provide the devices that the service's tasks ask for, if that is so.
pub(super) fn why_unsatisfiable(tables: &Tables, spec: &ServiceSpec) -> Option<String> {
    let requests = requests(spec);
    if requests.is_empty() {
        return None;
    }
    let nodes: Vec<_> = tables.nodes().iter().map(|node| &**node).collect();
    why_devices_unsatisfiable(&requests, &nodes)
}

fn requests(spec: &ServiceSpec) -> Vec<DeviceRequest> {
    spec.task.container.resources.all_requests()
}
