//! Starts a job: creates its service, and its tasks with their nodes.

use std::sync::Arc;

use hoist_proto::{
    id::{NetworkId, NodeId, ServiceId, TaskId},
    spec::{
        AssignedDevice, ClusterNetwork, ContainerSpec, Job, JobState, NetworkMode, NetworkSpec, OVERLAY_DRIVER,
        PartitionSpec, RecordMeta, TaskCheckpoint, TaskState,
    },
};
use hoist_store::{StoreError, Tx};

use super::{
    batch::{SlurmEnvironment, VariableSet},
    hosts::TaskHosts,
};
use crate::{
    jobs::{
        JOB,
        attempt_service::{new_service, service_name, service_spec},
        checkpoint_name, isolation,
        owners::StartPermit,
        site,
    },
    tasks::{new_task, skip_allocator},
};

/// A task's node, and the devices that the queue chose there; the scheduler assigns exactly these.
pub(crate) struct JobTaskPlacement {
    pub(crate) node: NodeId,
    pub(crate) devices: Vec<AssignedDevice>,
}

/// Writes the records that start a job with these placements, one for each task.
pub(crate) fn start(tx: &mut Tx<'_>, permit: &StartPermit, places: Vec<JobTaskPlacement>) -> Result<(), StoreError> {
    let job = permit.job();
    let now = tx.now();
    let name = service_name(job);
    let partition = tx.queue().and_then(|queue| queue.spec.partition(job.spec.partition.as_deref()));
    let container = site::container_at_site(partition.unwrap_or(&PartitionSpec::default()), &job.spec);
    let network = shared_network(tx, job, &container, &name)?;
    let service = new_service(ServiceId::random(), service_spec(job, container, &name, network));
    let nodes: Vec<&NodeId> = places.iter().map(|place| &place.node).collect();
    let hosts = TaskHosts::new(tx, job, &service.spec.task.container, &name, &nodes);
    let script = job.spec.batch.as_ref().map(|batch| SlurmEnvironment::new(tx, job, batch, &nodes, &hosts));
    let variable_set = VariableSet::of(tx, job, &nodes);
    // These are the tasks that the orchestrator would create, so it does not create a second one for any rank.
    for (rank, JobTaskPlacement { node, devices }) in places.iter().enumerate() {
        let slot = u32::try_from(rank).unwrap_or(u32::MAX).saturating_add(1);
        let mut task = new_task(&service, slot, Some(node.clone()), TaskId::random());
        task.desired = if job.spec.session.is_some() { TaskState::Ready } else { TaskState::Running };
        task.devices.clone_from(devices);
        let own = Arc::make_mut(&mut task.spec);
        own.job = crate::jobs::health::task_spec(tx, job, node, devices);
        own.checkpoint = job.spec.checkpoint.as_ref().map(|checkpoint| TaskCheckpoint {
            dir: checkpoint.dir.clone(),
            name: checkpoint_name(job, job.status.attempts + 1),
            restore: job.status.checkpoint.clone(),
        });
        let container = &mut own.container;
        container.files.clone_from(&job.spec.container.files);
        isolation::apply(tx, job, rank, container);
        hosts.apply(container, rank, script.is_some());
        let mut ours = rank_env(job, rank, &hosts);
        if let Some(script) = &script {
            ours.extend(script.variables(rank));
            container.files.extend(script.secrets());
        }
        variable_set.apply(&mut ours);
        ours.into_iter().for_each(|variable| site::set_default_variable(container, variable));
        if job.spec.session.is_some() {
            crate::jobs::session_commands::equip(job, container);
        }
        for network in &mut container.networks {
            network.aliases.push(format!("{name}.{slot}"));
        }
        skip_allocator(tx, &mut task);
        tx.put(task)?;
    }
    let id = service.id.clone();
    tx.put(service)?;
    tx.modify::<Job>(&job.id, |job| {
        job.status.state = JobState::Running;
        job.status.reason = String::new();
        job.status.wait_cause = None;
        job.status.expected = None;
        job.status.started = Some(now);
        job.status.ended = None;
        job.status.exit_code = None;
        job.status.attempts += 1;
        job.status.service = Some(id);
        job.status.nodes = places.into_iter().map(|place| place.node).collect();
        job.status.warned = false;
        job.status.leaving = None;
        job.status.end_cause = None;
        job.status.checkpoint = None;
        job.status.checkpoint_node = None;
        job.status.counted = 0;
        job.status.report = None;
        job.status.idle_since = None;
        job.status.idle_warned = None;
    })
}

/// Creates the network on which a job's tasks reach each other by name. A single task needs none, and neither does a
/// job that names its networks or network mode.
fn shared_network(
    tx: &mut Tx<'_>,
    job: &Job,
    container: &ContainerSpec,
    name: &str,
) -> Result<Option<(NetworkId, String)>, StoreError> {
    let own = container.network_mode != NetworkMode::Networks || !container.networks.is_empty();
    if job.spec.tasks < 2 || own {
        return Ok(None);
    }
    let id = NetworkId::random();
    let labels = [(JOB.to_owned(), job.id.to_string())].into();
    let many = tx.cluster().is_some_and(|cluster| cluster.pki.is_some());
    let driver = if many { OVERLAY_DRIVER.to_owned() } else { String::new() };
    tx.put(ClusterNetwork {
        id: id.clone(),
        meta: RecordMeta::default(),
        spec: NetworkSpec { name: name.to_owned(), driver, labels, attachable: true, ..NetworkSpec::default() },
        project: None,
        key: None,
        external: false,
        removing: false,
        allocation: None,
        replaced: None,
    })?;
    Ok(Some((id, name.to_owned())))
}

/// Returns the variables that `torchrun` and scripts read.
fn rank_env(job: &Job, rank: usize, hosts: &TaskHosts) -> Vec<String> {
    let world = hosts.names.len();
    let mut env = vec![
        format!("HOIST_JOB_ID={}", job.label()),
        format!("HOIST_JOB_NAME={}", job.spec.name),
        format!("HOIST_JOB_USER={}", job.user),
        format!("HOIST_JOB_ATTEMPT={}", job.status.attempts + 1),
        format!("HOIST_JOB_TASKS={world}"),
        format!("RANK={rank}"),
        format!("WORLD_SIZE={world}"),
        // Each task has a separate container, in which its devices are numbered from 0.
        "LOCAL_RANK=0".to_owned(),
    ];
    if let Some(array) = &job.array {
        env.push(format!("HOIST_ARRAY_INDEX={}", array.index));
    }
    env.push(format!("MASTER_ADDR={}", hosts.master()));
    env.push(format!("MASTER_PORT={}", hosts.master_port));
    env
}
