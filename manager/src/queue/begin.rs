//! Starts a job: creates its service, and its tasks with their nodes.

use std::sync::Arc;

use hoist_proto::{
    id::{NetworkId, NodeId, ServiceId, TaskId},
    spec::{
        AssignedDevice, ClusterNetwork, FileContent, Job, JobState, NetworkAttachment, NetworkMode, NetworkSpec,
        OVERLAY_DRIVER, Placement, RecordMeta, RestartCondition, Service, ServiceLifecycle, ServiceMode,
        ServiceRestart, ServiceSpec, TaskCheckpoint, TaskSpec, TaskState,
    },
};
use hoist_store::{StoreError, Tx};

use super::batch::{self, SlurmEnvironment};
use crate::{
    hash,
    jobs::{JOB, checkpoint_name},
    tasks::{new_task, skip_allocator},
};

/// The port on which the first of several tasks listens for the others, as `torchrun` expects it.
const MASTER_PORT: u16 = 29_500;

/// A task's node, and the devices that the queue chose there; the scheduler assigns exactly these.
pub(crate) struct JobTaskPlacement {
    pub(crate) node: NodeId,
    pub(crate) devices: Vec<AssignedDevice>,
}

/// Writes the records that start a job with these placements, one for each task.
pub(crate) fn start(tx: &mut Tx<'_>, job: &Job, places: Vec<JobTaskPlacement>) -> Result<(), StoreError> {
    let now = tx.now();
    let name = service_name(job);
    let network = shared_network(tx, job, &name)?;
    let spec = service_spec(job, &name, network);
    let service = Service {
        id: ServiceId::random(),
        meta: RecordMeta::default(),
        spec_hash: hash::spec_hash(&spec),
        spec,
        previous: None,
        update: None,
        virtual_ips: Vec::new(),
        mesh: None,
    };
    let nodes: Vec<&NodeId> = places.iter().map(|place| &place.node).collect();
    let script = job.spec.batch.as_ref().map(|batch| SlurmEnvironment::new(tx, job, batch, &nodes, &service.spec));
    // These are the tasks that the orchestrator would create, so it does not create a second one for any rank.
    for (rank, JobTaskPlacement { node, devices }) in places.iter().enumerate() {
        let slot = u32::try_from(rank).unwrap_or(u32::MAX).saturating_add(1);
        let mut task = new_task(&service, slot, Some(node.clone()), TaskId::random());
        task.desired = TaskState::Running;
        task.devices.clone_from(devices);
        let own = Arc::make_mut(&mut task.spec);
        own.checkpoint = job.spec.checkpoint.as_ref().map(|checkpoint| TaskCheckpoint {
            dir: checkpoint.dir.clone(),
            name: checkpoint_name(job, job.status.attempts + 1),
            restore: job.status.checkpoint.clone(),
        });
        let container = &mut own.container;
        container.files.clone_from(&job.spec.container.files);
        let name_of = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
        let given: Vec<String> = container.env.iter().map(|variable| name_of(variable)).collect();
        let mut ours = rank_env(job, rank, places.len(), &name);
        if let Some(script) = &script {
            ours.extend(script.variables(rank));
            script.add_host_alias(container);
        }
        container.env.extend(ours.into_iter().filter(|variable| !given.contains(&name_of(variable))));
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
        job.status.checkpoint = None;
        job.status.checkpoint_node = None;
        job.status.counted = 0;
        job.status.idle_since = None;
        job.status.idle_warned = None;
    })
}

/// Returns the name of the next attempt's service. Each attempt has a different one, as the last one's containers may
/// still exist.
fn service_name(job: &Job) -> String {
    let attempt = job.status.attempts + 1;
    let label = job.label().replace('_', "-");
    if attempt > 1 { format!("job-{label}-try{attempt}") } else { format!("job-{label}") }
}

fn service_spec(job: &Job, name: &str, network: Option<(NetworkId, String)>) -> ServiceSpec {
    let tasks = job.spec.tasks.max(1);
    let mut container = job.spec.container.clone();
    // Do not store a script here again: it may be long, and the tasks' own specs contain it.
    container.files.iter_mut().for_each(|file| file.content = FileContent::default());
    let each = &job.spec.each;
    let resources = &mut container.resources;
    if each.nano_cpus > 0 {
        resources.nano_cpus = resources.nano_cpus.or(Some(each.nano_cpus));
        resources.reserved_nano_cpus = Some(each.nano_cpus);
    }
    if each.memory > 0 {
        resources.memory = resources.memory.or(Some(each.memory));
        resources.reserved_memory = Some(each.memory);
    }
    // The queue's picks refer to these requests by index.
    resources.device_requests = each.all_requests();
    let mut networks = Vec::new();
    if let Some((id, network)) = network {
        container.networks.push(NetworkAttachment { network, ..NetworkAttachment::default() });
        networks.push(id);
    }
    if job.spec.batch.is_some() {
        batch::prepare(&mut container);
    }
    let mut labels = job.spec.labels.clone();
    labels.insert(JOB.into(), job.id.to_string());
    labels.insert("hoist.job.number".into(), job.label());
    labels.insert("hoist.job.user".into(), job.user.clone());
    container.labels.extend(labels.clone());
    ServiceSpec {
        name: name.to_owned(),
        labels,
        mode: ServiceMode::ReplicatedJob { max_concurrent: 0, total_completions: tasks },
        lifecycle: ServiceLifecycle::Running,
        task: TaskSpec {
            container,
            restart: Some(ServiceRestart { condition: RestartCondition::None, ..ServiceRestart::default() }),
            placement: Placement { constraints: job.spec.constraints.clone(), ..Placement::default() },
            networks,
            stop_timeout: job.spec.grace,
            image: job.spec.image.clone(),
            registry_auth: job.spec.registry_auth.clone(),
            ..TaskSpec::default()
        },
        ..ServiceSpec::default()
    }
}

/// Creates the network on which a job's tasks reach each other by name. A single task needs none, and neither does a
/// job that names its networks or network mode.
fn shared_network(tx: &mut Tx<'_>, job: &Job, name: &str) -> Result<Option<(NetworkId, String)>, StoreError> {
    let container = &job.spec.container;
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
    })?;
    Ok(Some((id, name.to_owned())))
}

/// Returns the variables that `torchrun`, MPI launchers and scripts read.
fn rank_env(job: &Job, rank: usize, world: usize, service: &str) -> Vec<String> {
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
    let first = if world > 1 { format!("{service}.1") } else { "127.0.0.1".to_owned() };
    env.push(format!("MASTER_ADDR={first}"));
    env.push(format!("MASTER_PORT={MASTER_PORT}"));
    env
}
