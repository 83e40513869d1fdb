//! What the queue's rules add to a job: its project, default resources, mounts, variables and network.
//!
//! The project and the resources are stored with the job when it is submitted. The rest is added when it starts, so it
//! follows the job's current partition.

use hoist_proto::{
    spec::{ContainerSpec, JobLayout, JobSpec, Mount, MountKind, NetworkMode, PartitionSpec, ScriptNetwork},
    unit::parse_bytes,
};
use hoist_store::Tables;

use super::{JobRequestError, machines::devices_of, owners};

const NANOS_PER_CPU: f64 = 1e9;
/// The least memory with which a container can start.
const MIN_MEMORY_BYTES: u64 = 6 << 20;

/// Gives a job its user's default project, and refuses projects that the user may not charge.
pub(super) fn choose_project(tables: &Tables, spec: &mut JobSpec, user: &str) -> Result<(), JobRequestError> {
    let Some(rules) = tables.queue().map(|queue| &queue.spec) else { return Ok(()) };

    let has_members = |name: &&str| rules.projects.get(*name).is_some_and(|project| project.members.is_some());
    let of_member = || owners::projects_of(tables, user).into_iter().find(has_members).map(str::to_owned);
    spec.project = spec.project.take().or(owners::account_of(tables, user).project).or_else(of_member);
    check_project(tables, spec, user)
}

/// Refuses a project that the user may not charge.
pub(super) fn check_project(tables: &Tables, spec: &JobSpec, user: &str) -> Result<(), JobRequestError> {
    let Some(rules) = tables.queue().map(|queue| &queue.spec) else { return Ok(()) };

    // Once a project has members, a misspelled name must not avoid its quota.
    let is_closed = rules.projects.values().any(|project| project.members.is_some());
    let Some(project) = spec.project.as_deref().filter(|_| is_closed) else { return Ok(()) };
    let allowed = owners::projects_of(tables, user);
    if allowed.contains(&project) {
        return Ok(());
    }
    let why = if rules.projects.contains_key(project) { "is not a member of" } else { "cannot use the unknown" };
    let others = if allowed.is_empty() { "none".to_owned() } else { allowed.join(", ") };
    let hint = match spec.session {
        Some(_) => format!("; move an existing session with hoist job update --project '' {}", spec.name),
        None => String::new(),
    };
    Err(JobRequestError::Forbidden(format!(
        "user {user} {why} project {project:?}; available projects: {others}{hint}"
    )))
}

/// Gives a job with GPUs the partition's number of CPUs for them, unless it requests some.
pub(super) fn default_cpus(partition: &PartitionSpec, spec: &mut JobSpec) {
    if let Some(cpus) = partition.cpus_per_gpu.filter(|_| spec.each.nano_cpus == 0 && shares_nodes(spec)) {
        spec.each.nano_cpus = (devices_of(&spec.each) * f64::from(cpus) * NANOS_PER_CPU) as u64;
    }
}

/// Returns the memory for each task of a job that requests none, if the partition has a default.
pub(super) fn default_memory(partition: &PartitionSpec, spec: &JobSpec) -> Option<u64> {
    let bytes = |size: &Option<String>| size.as_deref().and_then(|size| parse_bytes(size).ok());
    let gpus = devices_of(&spec.each);
    let (count, each) = match bytes(&partition.memory_per_gpu).filter(|_| gpus > 0.0) {
        Some(each) => (gpus, each),
        None => ((spec.each.nano_cpus as f64 / NANOS_PER_CPU).max(1.0), bytes(&partition.memory_per_cpu)?),
    };
    (spec.each.memory == 0 && !spec.all_memory && shares_nodes(spec))
        .then(|| ((count * each as f64) as u64).max(MIN_MEMORY_BYTES))
}

fn shares_nodes(spec: &JobSpec) -> bool {
    spec.layout != JobLayout::WholeNodes
}

/// Returns whether a job gets its nodes' networks although it has not asked for them.
pub(crate) fn gets_node_network(partition: &PartitionSpec, spec: &JobSpec) -> bool {
    let container = &spec.container;
    let is_shell = spec.batch.as_ref().is_some_and(|batch| batch.tasks > 0 && batch.submitter.is_some());
    let needs_own = container.network_mode != NetworkMode::Networks
        || !container.networks.is_empty()
        || !container.ports.is_empty()
        || container.publish_all
        || !container.links.is_empty()
        || !container.sysctls.is_empty()
        || spec.checkpoint.is_some();
    let by_default = spec.tasks <= 1 || has_node_files(container);
    is_shell && !needs_own && partition.network.map_or(by_default, |network| network == ScriptNetwork::Host)
}

/// Returns whether each task needs a different node. On the nodes' networks, they would share a name and ports otherwise.
pub(crate) fn needs_separate_nodes(partition: &PartitionSpec, spec: &JobSpec) -> bool {
    spec.tasks > 1 && (spec.separate_nodes || gets_node_network(partition, spec))
}

pub(crate) fn has_node_files(container: &ContainerSpec) -> bool {
    container.run_as.as_ref().is_some_and(|run_as| run_as.node_files)
}

/// Returns a job's container with its sent code, and with the partition's mounts, variables and network.
pub(crate) fn container_at_site(partition: &PartitionSpec, spec: &JobSpec) -> ContainerSpec {
    let mut container = spec.container.clone();
    if let Some(code) = &spec.code {
        container.mounts.push(code.mount());
        // The queue has checked whose snapshot it is. Root may have sent it for a job that runs as another user.
        container.run_as.iter_mut().for_each(|run_as| run_as.trusted.push(code.snapshot.name.clone()));
    }
    if gets_node_network(partition, spec) {
        container.network_mode = NetworkMode::Host;
    }
    // Malformed mounts are refused when the rules are written.
    for mount in partition.mounts.iter().filter_map(|text| parse_mount(text)) {
        let is_there = has_node_files(&container) && mount.source.as_ref() == Some(&mount.target);
        if !is_there && container.mounts.iter().all(|own| own.target.trim_end_matches('/') != mount.target) {
            container.mounts.push(mount);
        }
    }
    for (name, value) in &partition.environment {
        set_default_variable(&mut container, format!("{name}={value}"));
    }
    container
}

/// Adds `NAME=value`, or `NAME` to remove the image's value, unless the container has a setting for the name.
pub(crate) fn set_default_variable(container: &mut ContainerSpec, variable: String) {
    if container.env.iter().all(|given| given.split('=').next() != variable.split('=').next()) {
        container.env.push(variable);
    }
}

pub(super) fn parse_mount(text: &str) -> Option<Mount> {
    let (paths, read_only) = text.strip_suffix(":ro").map_or((text, false), |paths| (paths, true));
    let paths = paths.strip_suffix(":rw").unwrap_or(paths);
    let (source, target) = paths.split_once(':').unwrap_or((paths, paths));
    let [source, target] = [source, target].map(|path| path.trim_end_matches('/').to_owned());
    let is_valid = source.starts_with('/') && target.starts_with('/') && !target.contains(':');
    is_valid.then(|| Mount { kind: MountKind::Bind, source: Some(source), target, read_only, ..Mount::default() })
}

/// Checks the settings that a partition adds to its jobs.
pub(super) fn check_partition(partition: &PartitionSpec) -> Result<(), String> {
    if let Some(mount) = partition.mounts.iter().find(|mount| parse_mount(mount).is_none()) {
        return Err(format!("invalid mount {mount:?}: expected absolute paths, as in /data, /data:ro or /srv/x:/x"));
    }
    for (key, size) in [("memory_per_cpu", &partition.memory_per_cpu), ("memory_per_gpu", &partition.memory_per_gpu)] {
        if let Some(size) = size.as_ref().filter(|size| !parse_bytes(size).is_ok_and(|bytes| bytes >= MIN_MEMORY_BYTES))
        {
            return Err(format!("invalid {key} {size:?}: expected a size of at least 6m, such as 4g"));
        }
    }
    match partition.environment.keys().find(|name| name.is_empty() || name.contains('=')) {
        Some(name) => Err(format!("{name:?} is not the name of a variable")),
        None => Ok(()),
    }
}

/// Returns whether a partition has any of the settings of this module.
pub(super) fn has_site_settings(partition: &PartitionSpec) -> bool {
    partition.image.is_some()
        || partition.node_files
        || !partition.mounts.is_empty()
        || !partition.environment.is_empty()
        || partition.network.is_some()
        || partition.memory_per_cpu.is_some()
        || partition.memory_per_gpu.is_some()
        || partition.cpus_per_gpu.is_some()
}
