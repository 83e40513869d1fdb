//! Limits the number of tasks: a request for too many is refused before anything is created for it.

use std::collections::BTreeSet;

use hoist_proto::spec::{ServiceLifecycle, ServiceMode, ServiceSpec};
use hoist_store::Tables;

use super::ControlError;

/// The maximum number of tasks that all services of a cluster can request in total.
pub const MAX_CLUSTER_TASKS: u64 = 500_000;

/// Returns how many tasks a service explicitly requests; 0 for a global service, which has one per node.
fn asked(mode: ServiceMode) -> u64 {
    match mode {
        ServiceMode::Replicated { replicas } => replicas.into(),
        ServiceMode::ReplicatedJob { total_completions, .. } => total_completions.into(),
        ServiceMode::Global | ServiceMode::GlobalJob => 0,
    }
}

/// Refuses services that ask for more tasks than a cluster can have. They replace existing services of the same names.
///
/// # Errors
/// The error names the service that requests the most tasks.
pub(super) fn check_tasks<'a>(
    tables: &Tables,
    wanted: impl Iterator<Item = &'a ServiceSpec> + Clone,
) -> Result<(), ControlError> {
    let names: BTreeSet<&str> = wanted.clone().map(|spec| spec.name.as_str()).collect();
    let is_replaced = |name: &str| names.contains(name);
    let (mut before, mut others) = (0, 0);
    for service in tables.services().iter().filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed) {
        let tasks = asked(service.spec.mode);
        *if is_replaced(&service.spec.name) { &mut before } else { &mut others } += tasks;
    }
    let now: u64 = wanted.clone().map(|spec| asked(spec.mode)).sum();
    // A request for no more tasks than before is accepted even above the limit.
    if now + others <= MAX_CLUSTER_TASKS || now <= before {
        return Ok(());
    }
    let largest = wanted.max_by_key(|spec| asked(spec.mode));
    let (name, tasks) = largest.map(|spec| (spec.name.as_str(), asked(spec.mode))).unwrap_or_default();
    let rest = match now - tasks + others {
        0 => String::new(),
        rest => format!(", other services for {rest}"),
    };
    Err(ControlError::Refused(format!(
        "service {name} asks for {tasks} tasks{rest}: a cluster can have at most {MAX_CLUSTER_TASKS}"
    )))
}
