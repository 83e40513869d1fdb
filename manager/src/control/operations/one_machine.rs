//! What `deploy` means on one machine. Its rules for clusters must not stop a project that Compose would run.

use hoist_compose::model::{Deploy, Project};
use hoist_convert::DesiredProject;
use hoist_proto::spec::{
    DeviceRequest, Placement, RestartCondition, RestartPolicy, ServiceMode, ServiceSpec, TaskSpec,
};
use hoist_scheduler::why_devices_unsatisfiable;
use hoist_store::Tables;

/// Takes the rules for clusters out of a project. Returns a warning for each that this machine does not meet.
pub(super) fn adapt(tables: &Tables, project: &Project, desired: &mut DesiredProject) -> Vec<String> {
    let mut warnings = Vec::new();
    for service in &mut desired.services {
        if !is_placed_here(tables, &service.spec) {
            warnings.push(format!(
                "service {:?}: deploy.placement is ignored, as this machine is in no cluster",
                service.key
            ));
        }

        let task = &mut service.spec.task;
        task.placement = Placement::default();
        // The engine may run another architecture, natively or through an emulator.
        if task.container.platform.is_some() {
            task.placement.platforms = vec!["linux".to_owned()];
        }
        // The queue shares even one machine by these.
        if task.queue.is_none() {
            task.container.resources.reserved_nano_cpus = None;
            task.container.resources.reserved_memory = None;
        }

        let deploy = project.services.get(&service.key).and_then(|service| service.deploy.as_ref());
        for kind in deploy.map(|deploy| drop_missing_resources(tables, deploy, task)).unwrap_or_default() {
            warnings.push(format!(
                "service {:?}: the generic resource {kind} is ignored, as this machine lacks it",
                service.key
            ));
        }

        let policy = deploy.and_then(|deploy| deploy.restart_policy.as_ref());
        if let Some(policy) = policy.filter(|_| !service.spec.mode.is_job() && task.queue.is_none()) {
            restart_as_compose(task, policy.delay.is_some() || policy.window.is_some());
        }
    }
    warnings
}

fn is_placed_here(tables: &Tables, spec: &ServiceSpec) -> bool {
    let placement = &spec.task.placement;
    let limit = placement.max_replicas_per_node.unwrap_or(u32::MAX);
    let has_too_many = matches!(spec.mode, ServiceMode::Replicated { replicas } if replicas > limit);

    !has_too_many && tables.nodes().iter().all(|node| placement.is_met_by(node))
}

/// Removes the requests for `generic_resources` that this machine cannot meet, and returns their kinds.
fn drop_missing_resources(tables: &Tables, deploy: &Deploy, task: &mut TaskSpec) -> Vec<String> {
    let nodes: Vec<_> = tables.nodes().iter().map(AsRef::as_ref).collect();
    let generic = deploy.resources.reservations.iter().flat_map(|reserved| &reserved.generic_resources);

    let mut missing = Vec::new();
    for wanted in generic.filter_map(|resource| resource.discrete_resource_spec.as_ref()) {
        let request =
            DeviceRequest { driver: Some(wanted.kind.clone()), count: Some(wanted.value), ..DeviceRequest::default() };
        if task.queue.is_none() && why_devices_unsatisfiable(std::slice::from_ref(&request), &nodes).is_some() {
            task.container.resources.device_requests.retain(|other| *other != request);
            missing.push(wanted.kind.clone());
        }
    }
    missing
}

/// Leaves restarts to the engine, unless only the orchestrator can do what the file asks for.
fn restart_as_compose(task: &mut TaskSpec, has_times: bool) {
    let Some(policy) = &mut task.restart else { return };
    policy.follows_compose = true;

    task.container.restart = match (policy.condition, policy.max_attempts) {
        _ if has_times => return,
        (RestartCondition::None, _) | (_, Some(0)) | (RestartCondition::Any, Some(_)) => return,
        (RestartCondition::Any, None) => RestartPolicy::Always,
        (RestartCondition::OnFailure, max_retries) => RestartPolicy::OnFailure { max_retries },
    };
}
