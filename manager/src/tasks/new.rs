//! Creates a task from a service's definition.

use hoist_proto::{
    id::{NodeId, TaskId},
    spec::{ClaimScope, ContainerSpec, RecordMeta, Service, Task, TaskState, TaskStatus, UpdateOrder},
};
use hoist_store::Tx;

use super::release::is_routed;
use crate::networks::is_cluster;

/// Returns the name of the container in a slot.
pub(crate) fn container_name(service: &Service, slot: u32) -> String {
    // A global service has one task on each node, and names are unique only within a node.
    let number = slot.max(1);
    match &service.spec.compose {
        Some(origin) => match &origin.container_name {
            Some(name) => name.clone(),
            None if origin.swarm_names => format!("{}.{number}", service.spec.name),
            None if origin.underscores => format!("{}_{}_{number}", origin.project, origin.service),
            None => format!("{}-{}-{number}", origin.project, origin.service),
        },
        None => format!("{}.{number}", service.spec.name),
    }
}

/// Returns the container's name for one task.
///
/// A container of a compose file has its slot's name, which its successor takes over. For any other service, and in a stack, old and
/// new containers exist side by side, the old ones as its history: each has its task's name, as in Docker.
fn task_name(service: &Service, slot: u32, node: Option<&NodeId>, id: &TaskId) -> String {
    if service.spec.compose.as_ref().is_none_or(|origin| origin.swarm_names) {
        let place = match (slot, node) {
            (0, Some(node)) => node.to_string(),
            _ => slot.to_string(),
        };
        return format!("{}.{place}.{id}", service.spec.name);
    }
    let name = container_name(service, slot);
    let overlapping = super::update_config(service).order == UpdateOrder::StartFirst && !is_routed(service);
    // The old and the new container overlap for a while, and only one of them can have the name.
    if overlapping { unique_name(&name, id) } else { name }
}

fn unique_name(name: &str, id: &TaskId) -> String {
    format!("{name}-{}", &id.as_str()[..8])
}

/// Lets a new task's container exist beside its predecessor's, if they would have the same name.
pub(crate) fn give_interim_name(service: &Service, task: &mut Task) {
    if task.name == container_name(service, task.slot) {
        task.name = unique_name(&task.name, &task.id);
        task.has_interim_name = true;
    }
}

/// Returns a new task for the slot, not started yet.
pub(crate) fn new_task(service: &Service, slot: u32, node: Option<NodeId>, id: TaskId) -> Task {
    let mut spec = service.spec.task.clone();
    let name = task_name(service, slot, node.as_ref(), &id);
    for file in spec.container.files.iter_mut().filter(|file| !file.target.starts_with('/')) {
        let place = if file.secret { "/run/secrets" } else { "" };
        file.target = format!("{place}/{}", file.target);
    }
    name_hosts_in_probes(service, &mut spec.container);
    spec.claim_scope = ClaimScope::of_labels(&service.spec.labels);
    if may_use_service_labels(&spec.container) {
        spec.service_labels.clone_from(&service.spec.labels);
    }
    Task {
        id,
        meta: RecordMeta::default(),
        service: service.id.clone(),
        service_name: (&service.spec.name).into(),
        project: service.spec.compose.as_ref().map(|origin| (&origin.project).into()),
        slot,
        node,
        name,
        spec: spec.into(),
        spec_hash: (&service.spec_hash).into(),
        desired: TaskState::Ready,
        status: TaskStatus { message: "waiting for a node".into(), ..TaskStatus::default() },
        start_after: None,
        restarts: 0,
        started_with: Default::default(),
        addresses: Vec::new(),
        devices: Vec::new(),
        signal: None,
        checkpoint_on_stop: false,
        job_orders: Default::default(),
        freeze: None,
        replaces: None,
        rejected_on: Vec::new(),
        is_on_trial: false,
        is_recovered: false,
        has_interim_name: false,
        adopted: None,
        deployed_image: None,
        revision: None,
    }
}

/// Gives probes the host name with which requests arrive at their port, unless they name one.
fn name_hosts_in_probes(service: &Service, container: &mut ContainerSpec) {
    let Some(probes) = &mut container.probes else { return };
    let routes = service.spec.all_routes().unwrap_or_default();

    for probe in probes.iter_mut().filter(|probe| probe.host.is_none()) {
        let route = routes.iter().find(|route| route.port == probe.port && !route.host.starts_with('*'));
        probe.host = route.map(|route| route.host.clone());
    }
}

/// Whether a template may refer to the service's labels: one in the definition, or a secret or config that is one.
fn may_use_service_labels(container: &ContainerSpec) -> bool {
    let mounts = container.mounts.iter().flat_map(|mount| mount.source.iter().chain([&mount.target]));
    let mut texts = container.env.iter().chain(&container.hostname).chain(mounts);
    !container.files.is_empty() || texts.any(|text| text.contains(".Service.Labels"))
}

/// Whether the allocator has not processed the task yet.
pub(crate) fn is_new(task: &Task) -> bool {
    task.status.state == TaskState::New && task.desired <= TaskState::Running
}

/// Lets a task that is about to be written skip the allocator when it needs nothing from it: on a single machine, once
/// its networks and volumes exist. That saves one write to the log before the task runs.
pub(crate) fn skip_allocator(tx: &Tx<'_>, task: &mut Task) {
    let is_there = |task: &Task| {
        task.spec.networks.iter().all(|id| tx.networks().get(id).is_some())
            && task.spec.volumes.iter().all(|id| tx.volumes().get(id).is_some())
    };
    if !is_cluster(tx) && is_new(task) && is_there(task) {
        task.status.state = TaskState::Pending;
        task.status.at = tx.now();
    }
}
