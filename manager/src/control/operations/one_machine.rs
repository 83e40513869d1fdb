//! What `deploy` means on one machine. Its rules for clusters must not stop a project that Compose would run.

use hoist_compose::model::Project;
use hoist_convert::DesiredProject;
use hoist_proto::spec::{Placement, RestartCondition, RestartPolicy, ServiceMode, ServiceSpec, TaskSpec};
use hoist_store::Tables;

/// Takes the rules for clusters out of a project. Returns a warning for each placement that this machine does not meet.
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
        // The queue shares even one machine by these.
        if task.queue.is_none() {
            task.container.resources.reserved_nano_cpus = None;
            task.container.resources.reserved_memory = None;
        }

        let deploy = project.services.get(&service.key).and_then(|service| service.deploy.as_ref());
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
