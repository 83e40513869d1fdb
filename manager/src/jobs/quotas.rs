//! The rules about quotas and lending, and what the queue records about them in a job.

use std::sync::Arc;

use hoist_proto::{
    protocol::Protocol,
    spec::{
        AccountKind, AccountSpec, Job, JobCharge, JobLabel, JobSpec, Node, PartitionQuota, PartitionSpec, QueueSpec,
    },
    unit::parse_bytes,
};
use hoist_queue::{JobStanding, Partition, PlannedStart, Preemption, Quota, ResourceAmount};
use hoist_store::{StoreError, Tables, Tx};

use super::{
    JobRequestError,
    account::{hourly_devices, requested_charge},
    owners,
};
use crate::protocol_version;

/// Malformed sizes are refused when the rules are written.
fn bytes(size: Option<&str>) -> Option<u64> {
    parse_bytes(size?).ok()
}

pub(super) fn of_account(account: &AccountSpec, spent_hours: f64) -> Quota {
    let AccountSpec { devices, cpus, jobs, device_hours, .. } = *account;
    let spent_hours = device_hours.map_or(0.0, |_| spent_hours);

    Quota { devices, cpus, memory: bytes(account.memory.as_deref()), jobs, device_hours, spent_hours }
}

pub(super) fn device_hours(tables: &Tables, kind: AccountKind, name: &str) -> Option<f64> {
    match kind {
        AccountKind::User => owners::account_of(tables, name).device_hours,
        AccountKind::Project => tables.queue()?.spec.project(name).device_hours,
    }
}

/// Returns whether a job holds devices, and its user or project has a budget.
pub(super) fn has_budget(tables: &Tables, job: &Job) -> bool {
    let of_project = || device_hours(tables, AccountKind::Project, job.spec.project.as_deref()?);

    hourly_devices(job) > 0.0 && device_hours(tables, AccountKind::User, &job.user).or_else(of_project).is_some()
}

pub(super) fn partition(spec: &PartitionSpec) -> Partition {
    let quota = |quota: &Option<PartitionQuota>| {
        let PartitionQuota { devices, cpus, memory, jobs } = quota.clone().unwrap_or_default();
        Quota { devices, cpus, memory: bytes(memory.as_deref()), jobs, ..Quota::default() }
    };

    Partition {
        name: spec.name.clone(),
        preemption: if spec.preempt { Preemption::Requeue } else { Preemption::Never },
        min_run: spec.min_run_minutes.unwrap_or_default().millis(),
        priority: spec.priority.unwrap_or(0),
        quota: quota(&spec.quota),
        user_quota: quota(&spec.user_quota),
    }
}

/// Returns what each GPU of a node in these partitions needs. It is the largest default, so that no job strands GPUs
/// with its partition's defaults.
pub(super) fn gpu_needs(partitions: &[&PartitionSpec]) -> ResourceAmount {
    let cpus = partitions.iter().filter_map(|one| one.cpus_per_gpu).max();
    let memory = partitions.iter().filter_map(|one| bytes(one.memory_per_gpu.as_deref())).max();

    ResourceAmount { nano_cpus: u64::from(cpus.unwrap_or(0)) * 1_000_000_000, memory: memory.unwrap_or(0) }
}

/// Returns whether a job would start as a preemptible one.
pub(super) fn is_preemptible(partition: &PartitionSpec, spec: &JobSpec) -> bool {
    partition.preemptible.unwrap_or(spec.preemptible)
}

/// Checks a job's `preemptible` and `all_memory`.
pub(super) fn check_job(tables: &Tables, partition: &PartitionSpec, spec: &mut JobSpec) -> Result<(), JobRequestError> {
    // Until all managers know it, `--mem=0` means the partition's default, as it does for them.
    spec.all_memory &= spec.each.memory == 0 && tables.protocol() >= Protocol::SHARED_LAB;
    if !spec.preemptible {
        return Ok(());
    }

    if !is_preemptible(partition, spec) {
        return Err(JobRequestError::Forbidden(format!(
            "partition {} does not run preemptible jobs: leave out --preemptible, or choose another partition",
            partition.name
        )));
    }
    protocol_version::require(tables, Protocol::SHARED_LAB, "a preemptible job").map_err(JobRequestError::Precondition)
}

pub(super) fn check_rules(rules: &QueueSpec) -> Result<(), String> {
    let check_size = |kind: &str, name: &str, size: Option<&str>| match size {
        Some(text) if bytes(size).is_none() => {
            Err(format!("{kind} {name}: invalid memory {text:?}: expected a size such as 256g"))
        }
        _ => Ok(()),
    };

    for (kind, accounts) in [("user", &rules.users), ("project", &rules.projects)] {
        accounts.iter().try_for_each(|(name, account)| check_size(kind, name, account.memory.as_deref()))?;
    }
    for partition in &rules.partitions {
        for quota in partition.quota.iter().chain(&partition.user_quota) {
            check_size("partition", &partition.name, quota.memory.as_deref())?;
        }
        if partition.reserve_for_gpus && gpu_needs(&[partition]) == ResourceAmount::default() {
            return Err(format!("partition {}: reserve_for_gpus needs cpus_per_gpu or memory_per_gpu", partition.name));
        }
    }
    Ok(())
}

/// Records the cost and the standing of a job that has just started.
pub(crate) fn record_start(
    tx: &mut Tx<'_>,
    job: &Job,
    start: &PlannedStart<JobLabel>,
    nodes: &[Arc<Node>],
) -> Result<(), StoreError> {
    let charge = JobCharge {
        devices: start.cost.devices,
        stranded: start.cost.stranded.iter().map(|(node, gpus)| (nodes[*node].id.clone(), *gpus)).collect(),
        nano_cpus: start.cost.amount.nano_cpus,
        memory: start.cost.amount.memory,
    };
    let is_stored = charge != requested_charge(&job.spec) && tx.protocol() >= Protocol::SHARED_LAB;
    let charge = is_stored.then(|| Box::new(charge));
    if charge == job.status.charge && start.standing == job.status.standing {
        return Ok(());
    }

    tx.modify::<Job>(&job.id, |job| {
        job.status.charge = charge;
        job.status.standing = start.standing;
    })
}

/// Records that a running job has moved into or out of its quotas.
pub(crate) fn record_standing(tx: &mut Tx<'_>, job: &Job, standing: JobStanding) -> Result<(), StoreError> {
    if job.status.standing == standing {
        return Ok(());
    }

    tracing::debug!(job = job.label(), ?standing, "the standing of a preemptible job changes");
    tx.modify::<Job>(&job.id, |job| job.status.standing = standing)
}
