//! Starts a job: creates its service, and its tasks with their nodes.

use std::sync::Arc;

use hoist_proto::{
    id::{NetworkId, NodeId, ServiceId, TaskId},
    label,
    spec::{
        AssignedDevice, ClusterNetwork, ContainerSpec, FileContent, Healthcheck, Job, JobBatch, JobState, Mount,
        MountKind, NamespaceMode, NetworkAttachment, NetworkMode, NetworkSpec, OVERLAY_DRIVER, PartitionSpec,
        Placement, RecordMeta, RestartCondition, Service, ServiceLifecycle, ServiceMode, ServiceRestart, ServiceSpec,
        SessionSpec, TaskCheckpoint, TaskSpec, TaskState,
    },
};
use hoist_store::{StoreError, Tx};

use super::{
    batch::{self, SlurmEnvironment},
    hosts::TaskHosts,
};
use crate::{
    hash,
    jobs::{CONSTRAINT_ALTERNATIVE, JOB, checkpoint_name, site},
    tasks::{new_task, skip_allocator},
};

/// Variables with which the runtimes of GPU vendors give devices to a container. Only the queue may do that. NVIDIA's
/// takes a missing variable for a request in some images.
const NO_DEVICES_BY_VARIABLE: [&str; 4] =
    ["NVIDIA_VISIBLE_DEVICES=void", "NVIDIA_IMEX_CHANNELS", "AMD_VISIBLE_DEVICES", "HABANA_VISIBLE_DEVICES"];

/// A task's node, and the devices that the queue chose there; the scheduler assigns exactly these.
pub(crate) struct JobTaskPlacement {
    pub(crate) node: NodeId,
    pub(crate) devices: Vec<AssignedDevice>,
}

/// Writes the records that start a job with these placements, one for each task.
pub(crate) fn start(tx: &mut Tx<'_>, job: &Job, places: Vec<JobTaskPlacement>) -> Result<(), StoreError> {
    let now = tx.now();
    let name = service_name(job);
    let partition = tx.queue().and_then(|queue| queue.spec.partition(job.spec.partition.as_deref()));
    let container = site::container_at_site(partition.unwrap_or(&PartitionSpec::default()), &job.spec);
    let network = shared_network(tx, job, &container, &name)?;
    let service = new_service(ServiceId::random(), service_spec(job, container, &name, network));
    let nodes: Vec<&NodeId> = places.iter().map(|place| &place.node).collect();
    let hosts = TaskHosts::new(tx, job, &service.spec.task.container, &name, &nodes);
    let script = job.spec.batch.as_ref().map(|batch| SlurmEnvironment::new(tx, job, batch, &nodes, &hosts));
    // These are the tasks that the orchestrator would create, so it does not create a second one for any rank.
    for (rank, JobTaskPlacement { node, devices }) in places.iter().enumerate() {
        let slot = u32::try_from(rank).unwrap_or(u32::MAX).saturating_add(1);
        let mut task = new_task(&service, slot, Some(node.clone()), TaskId::random());
        task.desired = if job.spec.session.is_some() { TaskState::Ready } else { TaskState::Running };
        task.devices.clone_from(devices);
        let own = Arc::make_mut(&mut task.spec);
        own.checkpoint = job.spec.checkpoint.as_ref().map(|checkpoint| TaskCheckpoint {
            dir: checkpoint.dir.clone(),
            name: checkpoint_name(job, job.status.attempts + 1),
            restore: job.status.checkpoint.clone(),
        });
        let container = &mut own.container;
        container.files.clone_from(&job.spec.container.files);
        hosts.apply(container, rank, script.is_some());
        let mut ours = rank_env(job, rank, &hosts);
        if let Some(script) = &script {
            ours.extend(script.variables(rank));
            container.files.extend(script.secrets());
        }
        ours.into_iter().for_each(|variable| site::set_default_variable(container, variable));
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
        job.status.report = None;
        job.status.idle_since = None;
        job.status.idle_warned = None;
    })
}

/// Returns the name of the next attempt's service. Each attempt has a different one, as the last one's containers may
/// still exist.
pub(super) fn service_name(job: &Job) -> String {
    let attempt = job.status.attempts + 1;
    let label = job.label().replace('_', "-");
    if attempt > 1 { format!("job-{label}-try{attempt}") } else { format!("job-{label}") }
}

/// The reverse of [`service_name`].
pub(super) fn attempt_of(service_name: &str) -> u32 {
    service_name.rsplit_once("-try").and_then(|(_, number)| number.parse().ok()).unwrap_or(1)
}

pub(super) fn new_service(id: ServiceId, spec: ServiceSpec) -> Service {
    Service {
        id,
        meta: RecordMeta::default(),
        spec_hash: hash::spec_hash(&spec),
        spec,
        previous: None,
        update: None,
        virtual_ips: Vec::new(),
        mesh: None,
    }
}

pub(super) fn service_spec(
    job: &Job,
    mut container: ContainerSpec,
    name: &str,
    network: Option<(NetworkId, String)>,
) -> ServiceSpec {
    let tasks = job.spec.tasks.max(1);
    for setting in NO_DEVICES_BY_VARIABLE {
        container.env.retain(|variable| variable.split('=').next() != setting.split('=').next());
        container.env.push(setting.to_owned());
    }
    if container.run_as.is_some() {
        // The image's values are about the image's user. The node sets the home directory.
        for variable in [format!("USER={}", job.user), format!("LOGNAME={}", job.user), "HOME".to_owned()] {
            site::set_default_variable(&mut container, variable);
        }
    }
    // Do not store a script here again: it may be long, and the tasks' own specs contain it.
    container.files.iter_mut().for_each(|file| file.content = FileContent::default());
    let each = &job.spec.each;
    let resources = &mut container.resources;
    if each.nano_cpus > 0 {
        resources.nano_cpus = resources.nano_cpus.filter(|limit| *limit > 0).or(Some(each.nano_cpus));
        resources.reserved_nano_cpus = Some(each.nano_cpus);
    }
    if each.memory > 0 {
        resources.memory = resources.memory.filter(|limit| *limit > 0).or(Some(each.memory));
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
    if job.spec.session.is_some() {
        labels.insert(label::SESSION.into(), job.spec.name.clone());
        prepare_session(&mut container, &job.spec.name);
    }
    container.labels.extend(labels.clone());
    // The queue has chosen the nodes; a service has no constraints with alternatives.
    let constraints =
        job.spec.constraints.iter().filter(|text| !text.contains(CONSTRAINT_ALTERNATIVE)).cloned().collect();
    ServiceSpec {
        name: name.to_owned(),
        labels,
        mode: ServiceMode::ReplicatedJob { max_concurrent: 0, total_completions: tasks },
        // A session starts once its container has its files.
        lifecycle: if job.spec.session.is_some() { ServiceLifecycle::Created } else { ServiceLifecycle::Running },
        task: TaskSpec {
            container,
            restart: Some(ServiceRestart { condition: RestartCondition::None, ..ServiceRestart::default() }),
            placement: Placement { constraints, ..Placement::default() },
            networks,
            stop_timeout: job.spec.grace,
            image: job.spec.image.clone(),
            registry_auth: job.spec.registry_auth.clone(),
            ..TaskSpec::default()
        },
        ..ServiceSpec::default()
    }
}

/// Mounts the helper binary that starts a session's shells. Without a command, it is also the first process.
fn prepare_session(container: &mut ContainerSpec, name: &str) {
    container.mounts.push(Mount {
        kind: MountKind::Bind,
        source: Some(JobBatch::HELPER_MOUNT_SOURCE.to_owned()),
        target: SessionSpec::HELPER.to_owned(),
        read_only: true,
        ..Mount::default()
    });
    if [&container.entrypoint, &container.command].iter().all(|words| words.as_ref().is_none_or(Vec::is_empty)) {
        container.entrypoint = Some(vec![SessionSpec::HELPER.to_owned(), "wait".to_owned()]);
        // The image's check is about its own command, and would count as activity.
        container
            .healthcheck
            .get_or_insert_with(|| Healthcheck { test: vec!["NONE".into()], ..Healthcheck::default() });
    }
    if container.network_mode != NetworkMode::Host && container.namespaces.uts != NamespaceMode::Host {
        container.hostname.get_or_insert_with(|| name.to_owned());
    }
    container.env.push(format!("HOIST_SESSION={name}"));
    container.env.extend(container.working_dir.as_ref().map(|dir| format!("HOIST_SESSION_DIR={dir}")));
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
