//! A partition's prolog, epilog and health check, the directories that its jobs need, and nodes that are set aside.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{
        AssignedDevice, DirectoryRole, Job, JobDirectory, JobTaskSpec, MountKind, Node, NodeFault, NodeFaultSource,
        NodeScript, PartitionSpec, QueueSpec,
    },
};
use hoist_store::{StoreError, Tables, Tx};

use super::site;
use crate::placement::partitions::members;

const DEFAULT_SCRIPT_TIMEOUT_SECONDS: u32 = 60;
/// Every task's record has a copy of the commands.
const MAX_COMMAND_BYTES: usize = 8192;
/// The most directories of a user's choice that are examined for one job.
const MAX_WORK_DIRECTORIES: usize = 8;

fn commands(partition: &PartitionSpec) -> [(&'static str, &Option<String>); 3] {
    [("prolog", &partition.prolog), ("epilog", &partition.epilog), ("health_check", &partition.health_check)]
}

pub(super) fn has_scripts(partition: &PartitionSpec) -> bool {
    commands(partition).iter().any(|(_, command)| command.is_some())
}

pub(super) fn check_partition(partition: &PartitionSpec) -> Result<(), String> {
    let is_bad = |text: &String| text.trim().is_empty() || text.contains('\0') || text.len() > MAX_COMMAND_BYTES;
    if let Some((key, _)) = commands(partition).iter().find(|(_, command)| command.as_ref().is_some_and(is_bad)) {
        return Err(format!("invalid {key}: expected a shell command of at most {MAX_COMMAND_BYTES} bytes"));
    }

    let problem = match (partition.health_check_interval_seconds, partition.script_timeout_seconds) {
        (Some(0), _) => "health_check_interval_seconds must be at least 1",
        (_, Some(0)) => "script_timeout_seconds must be at least 1",
        (Some(_), _) if partition.health_check.is_none() => "health_check_interval_seconds needs a health_check",
        (_, Some(_)) if !has_scripts(partition) => "script_timeout_seconds needs a prolog, an epilog or a health_check",
        _ => return Ok(()),
    };
    Err(problem.to_owned())
}

/// Returns a partition for which new rules change what runs with the daemon's rights, or where, or for how long.
pub(crate) fn changed_scripts<'a>(before: &'a QueueSpec, after: &'a QueueSpec) -> Option<&'a str> {
    let settings = |rules: &'a QueueSpec, name: &str| {
        let one = rules.partition(Some(name))?;
        Some((commands(one), &one.constraints, one.script_timeout_seconds, one.health_check_interval_seconds))
    };

    let with_scripts = before.partitions.iter().chain(&after.partitions).filter(|one| has_scripts(one));
    with_scripts.map(|one| one.name.as_str()).find(|name| settings(before, name) != settings(after, name))
}

pub(crate) fn partitions_of<'a>(tables: &'a Tables, node: &Arc<Node>) -> Vec<&'a PartitionSpec> {
    let all = tables.queue().into_iter().flat_map(|queue| &queue.spec.partitions);
    all.filter(|partition| members(std::slice::from_ref(node), &partition.constraints)[0]).collect()
}

fn script(partition: &PartitionSpec, node: &Node, command: &str) -> NodeScript {
    let seconds = partition.script_timeout_seconds.unwrap_or(DEFAULT_SCRIPT_TIMEOUT_SECONDS);
    let variables = [("SLURMD_NODENAME", node.display_name()), ("SLURM_CLUSTER_NAME", "hoist")];

    NodeScript {
        command: command.to_owned(),
        timeout: Duration::from_secs(seconds.into()),
        variables: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
    }
}

pub(crate) fn health_check(partition: &PartitionSpec, node: &Node) -> Option<NodeScript> {
    partition.health_check.as_ref().map(|command| script(partition, node, command))
}

/// Returns what a node has to do around a job's task; `None` if the node or a manager is too old for that.
pub(crate) fn task_spec(
    tables: &Tables,
    job: &Job,
    node: &NodeId,
    devices: &[AssignedDevice],
) -> Option<Box<JobTaskSpec>> {
    let node = tables.nodes().get(node)?;
    if tables.protocol().min(node.description.protocol) < Protocol::SHARED_LAB {
        return None;
    }

    let default = PartitionSpec::default();
    let partition = tables.queue().and_then(|queue| queue.spec.partition(job.spec.partition.as_deref()));
    let partition = partition.unwrap_or(&default);

    let for_job = |command: &Option<String>, context: &str| {
        let mut script = script(partition, node, command.as_ref()?);
        let own = [("SLURM_SCRIPT_CONTEXT", context.to_owned()), ("SLURM_JOB_PARTITION", partition.name.clone())];
        let all = variables(job, node, devices).into_iter().chain(own);
        script.variables.extend(all.map(|(name, value)| (name.to_owned(), value)));
        Some(script)
    };
    let directories = if partition.skip_directory_checks { Vec::new() } else { directories(partition, job) };

    Some(Box::new(JobTaskSpec {
        health_check: health_check(partition, node),
        prolog: for_job(&partition.prolog, "prolog_slurmd"),
        epilog: for_job(&partition.epilog, "epilog_slurmd"),
        waits_for_others: job.spec.tasks > 1 && (has_scripts(partition) || !directories.is_empty()),
        directories,
        is_script: job.spec.batch.is_some(),
        // A program that exits at its signal would leave nothing to checkpoint.
        gets_notice: job.spec.session.is_some() || job.spec.warning.is_some() && job.spec.checkpoint.is_none(),
    }))
}

/// The job's name, project and directories are left out: its owner chooses them, and the scripts may run as root.
fn variables(job: &Job, node: &Node, devices: &[AssignedDevice]) -> Vec<(&'static str, String)> {
    let names: Vec<String> = devices.iter().map(|device| format!("{}={}", device.kind, device.name)).collect();
    let mut all = vec![
        ("SLURM_JOB_ID", job.slurm_id()),
        ("SLURM_JOBID", job.slurm_id()),
        ("SLURM_JOB_USER", job.user.clone()),
        ("HOIST_JOB_ID", job.label()),
        ("HOIST_JOB_USER", job.user.clone()),
        ("HOIST_JOB_ATTEMPT", (job.status.attempts + 1).to_string()),
        ("HOIST_JOB_DEVICES", names.join(",")),
    ];

    let run_as = job.spec.container.run_as.as_ref();
    all.extend(run_as.map(|owner| owner.uid).or(job.uid).map(|uid| ("SLURM_JOB_UID", uid.to_string())));
    all.extend(run_as.map(|owner| ("SLURM_JOB_GID", owner.gid.to_string())));
    if let Some(array) = job.array {
        all.extend([("SLURM_ARRAY_JOB_ID", job.number.to_string()), ("SLURM_ARRAY_TASK_ID", array.index.to_string())]);
    }

    let gpus: Vec<String> = devices.iter().filter_map(|device| gpu_number(node, device)).collect();
    if !gpus.is_empty() {
        all.extend(["SLURM_JOB_GPUS", "CUDA_VISIBLE_DEVICES"].map(|name| (name, gpus.join(","))));
    }
    all
}

/// Returns a GPU's number on its node, or else its name.
fn gpu_number(node: &Node, given: &AssignedDevice) -> Option<String> {
    let kind = node.description.devices.iter().find(|kind| kind.name == given.kind && kind.name.ends_with("gpu"))?;
    let device = kind.devices.iter().find(|device| device.name == given.name)?;
    Some(device.aliases.iter().find(|name| name.parse::<u32>().is_ok()).unwrap_or(&device.name).clone())
}

/// Returns the node's directories that a partition gives to its jobs.
pub(crate) fn mount_sources(partition: &PartitionSpec) -> impl Iterator<Item = String> {
    partition.mounts.iter().filter_map(|text| site::parse_mount(text)?.source)
}

fn directories(partition: &PartitionSpec, job: &Job) -> Vec<JobDirectory> {
    let container = &job.spec.container;
    let on_node = site::has_node_files(container);
    let home = container.run_as.as_ref().and_then(|owner| owner.home.clone());

    let of_partition = partition.mounts.iter().filter_map(|text| site::parse_mount(text)).filter_map(|mount| {
        let source = mount.source?;
        let role = if on_node && source == mount.target { DirectoryRole::NodeFiles } else { DirectoryRole::Mount };
        container.mounts.iter().all(|own| own.target.trim_end_matches('/') != mount.target).then_some((source, role))
    });

    let submitted_in = || container.env.iter().find_map(|variable| variable.strip_prefix("SLURM_SUBMIT_DIR="));
    let start = container.working_dir.as_deref().or_else(submitted_in).filter(|_| on_node);
    let binds = container.mounts.iter().filter(|mount| mount.kind == MountKind::Bind);
    let chosen = start.into_iter().chain(binds.filter_map(|mount| mount.source.as_deref()));
    let chosen = chosen.take(MAX_WORK_DIRECTORIES).map(|path| (path.to_owned(), DirectoryRole::Work));

    let mut all: Vec<JobDirectory> = Vec::new();
    for (path, role) in of_partition.chain(home.map(|home| (home, DirectoryRole::Home))).chain(chosen) {
        if path.starts_with('/') && all.iter().all(|known| known.path != path) {
            all.push(JobDirectory { path, role });
        }
    }
    all
}

/// Keeps new jobs from a node. The first fault stays, unless this one may need an admin: nothing would find it again.
pub(crate) fn set_aside(tx: &mut Tx<'_>, node: &NodeId, fault: &NodeFault) -> Result<(), StoreError> {
    let is_lasting = |fault: &NodeFault| matches!(fault.source, NodeFaultSource::Prolog | NodeFaultSource::Epilog);
    let known = tx.nodes().get(node).and_then(|node| node.status.fault.as_deref());

    if known.is_some_and(|known| is_lasting(known) || !is_lasting(fault)) {
        return Ok(());
    }
    set_fault(tx, node, Some(fault))
}

/// Sets or clears a node's fault. Its availability belongs to admins, and stays as it is.
pub(crate) fn set_fault(tx: &mut Tx<'_>, id: &NodeId, fault: Option<&NodeFault>) -> Result<(), StoreError> {
    let Some(node) = tx.nodes().get(id).filter(|node| node.status.fault.as_deref() != fault) else { return Ok(()) };

    match fault {
        Some(fault) => tracing::warn!(node = node.display_name(), reason = fault.reason, "setting a node aside"),
        None => tracing::info!(node = node.display_name(), "a node is no longer set aside"),
    }
    tx.modify::<Node>(id, |node| node.status.fault = fault.cloned().map(Box::new))
}
