//! Validation of the queue's rules.

use std::collections::BTreeSet;

use hoist_proto::{
    protocol::Protocol,
    spec::{AccountSpec, QueueSpec},
    unit::{parse_bytes, parse_duration},
};
use hoist_store::Tables;

use super::{JobRequestError, check::constraints, site};
use crate::protocol_version;

pub(crate) fn check_rules(spec: &QueueSpec) -> Result<(), JobRequestError> {
    let mut names = BTreeSet::new();
    for partition in &spec.partitions {
        if partition.name.is_empty() || !names.insert(&partition.name) {
            return Err(JobRequestError::invalid(format!("partition {:?} needs a unique name", partition.name)));
        }
        constraints(&partition.constraints)?;
        site::check_partition(partition)
            .and_then(|()| super::health::check_partition(partition))
            .and_then(|()| super::isolation::check_partition(partition))
            .map_err(|why| JobRequestError::invalid(format!("partition {}: {why}", partition.name)))?;
        if partition.min_run_minutes.is_some() && !partition.preempt {
            return Err(JobRequestError::invalid(format!(
                "partition {}: min_run_minutes needs preempt: true",
                partition.name
            )));
        }
        if partition.idle_percent.is_some() != partition.idle_minutes.is_some() {
            return Err(JobRequestError::invalid(format!(
                "partition {}: idle_percent and idle_minutes must both be set",
                partition.name
            )));
        }
        if partition.idle_percent.is_some_and(|percent| percent == 0 || percent > 100) {
            return Err(JobRequestError::invalid(format!(
                "partition {}: idle_percent must be from 1 to 100",
                partition.name
            )));
        }
    }
    for reservation in &spec.reservations {
        constraints(&reservation.constraints)?;
        if reservation.from >= reservation.until {
            return Err(JobRequestError::invalid(format!("reservation {:?} ends before it begins", reservation.name)));
        }
    }
    super::quotas::check_rules(spec).map_err(JobRequestError::invalid)?;
    check_accounts(spec).map_err(JobRequestError::invalid)
}

/// Refuses settings that belong to the other kind of account, and default projects that their users may not charge.
fn check_accounts(spec: &QueueSpec) -> Result<(), String> {
    for (name, user) in &spec.users {
        if user.members.is_some() {
            return Err(format!("user {name}: only projects have members"));
        }
        if let Some(time) = &user.session_idle
            && parse_duration(time).unwrap_or_default().is_zero()
        {
            return Err(format!("user {name}: invalid session_idle {time:?}: expected a duration such as 4h"));
        }
        if let Some(size) = user.session_files.as_ref().filter(|size| parse_bytes(size).is_err()) {
            return Err(format!("user {name}: invalid session_files {size:?}: expected a size such as 50g"));
        }
        if let Some(size) = user.send_size.as_ref().filter(|size| parse_bytes(size).is_err()) {
            return Err(format!("user {name}: invalid send_size {size:?}: expected a size such as 5g"));
        }
        // Who is in a group only shows when they submit a job.
        let has_group = |project: &str| {
            spec.project(project).members.iter().flatten().chain([name]).any(|name| name.starts_with('@'))
        };
        let is_refused = |project: &&String| !spec.project(project).admits(name) && !has_group(project);
        if let Some(project) = user.project.as_ref().filter(is_refused) {
            return Err(format!("user {name} is not a member of their default project {project}"));
        }
    }
    for (name, project) in &spec.projects {
        if project.project.is_some() || project.max_priority.is_some() || limits_sessions(project) {
            return Err(format!(
                "project {name}: only users have project, max_priority, sessions, session_files and session_idle"
            ));
        }
        if project.send_size.is_some() {
            return Err(format!("project {name}: only users have send_size"));
        }
        if name == QueueSpec::EVERYONE && project.members.is_some() {
            return Err(format!("project {name:?} has the defaults of all projects, and cannot have members"));
        }
    }
    Ok(())
}

fn limits_sessions(account: &AccountSpec) -> bool {
    account.sessions.is_some() || account.session_files.is_some() || account.session_idle.is_some()
}

/// Refuses rules that some of the managers would not understand.
pub(crate) fn check_rules_are_supported(tables: &Tables, spec: &QueueSpec) -> Result<(), JobRequestError> {
    let has_defaults = spec.partitions.iter().any(site::has_site_settings);
    let has_members = spec.projects.values().any(|project| project.members.is_some());
    let has_user_settings = spec.users.values().any(|user| user.project.is_some() || user.max_priority.is_some());
    let mut accounts = spec.users.values().chain(spec.projects.values());
    let features = [
        (spec.workers, Protocol::QUEUE_ACCESS_RULES, "workers: true"),
        (spec.max_priority.is_some(), Protocol::QUEUE_ACCESS_RULES, "max_priority"),
        (spec.unprivileged, Protocol::RUN_AS, "unprivileged: true"),
        (spec.node_grace_seconds.is_some(), Protocol::NODE_GRACE, "node_grace_seconds"),
        (spec.max_array.is_some(), Protocol::QUEUE_SIZE_LIMITS, "max_array"),
        (spec.max_tasks.is_some(), Protocol::QUEUE_SIZE_LIMITS, "max_tasks"),
        (has_defaults, Protocol::LAB_RULES, "a partition with defaults for its jobs"),
        (has_members, Protocol::LAB_RULES, "a project with members"),
        (has_user_settings, Protocol::LAB_RULES, "a user's project or max_priority"),
        (spec.users.values().any(limits_sessions), Protocol::SESSIONS, "a limit for sessions"),
        (spec.partitions.iter().any(|one| one.min_run_minutes.is_some()), Protocol::SESSIONS, "min_run_minutes"),
        (spec.partitions.iter().any(|one| one.rank_variables), Protocol::SHARED_LAB, "rank_variables"),
        (spec.users.values().any(|user| user.session_idle.is_some()), Protocol::SHARED_LAB, "session_idle"),
        (spec.groups().next().is_some(), Protocol::SHARED_LAB, "a rule for an @group"),
        (spec.public_queue, Protocol::SHARED_LAB, "public_queue: true"),
        (
            spec.partitions.iter().any(super::isolation::has_scratch_settings),
            Protocol::SHARED_LAB,
            "a rule for scratch space",
        ),
        (spec.budget_period.is_some(), Protocol::SHARED_LAB, "budget_period"),
        (
            accounts.any(|one| one.cpus.is_some() || one.memory.is_some()),
            Protocol::SHARED_LAB,
            "a quota of CPUs or memory",
        ),
        (spec.partitions.iter().any(|one| one.reserve_for_gpus), Protocol::SHARED_LAB, "reserve_for_gpus"),
        (spec.partitions.iter().any(|one| one.priority.is_some()), Protocol::SHARED_LAB, "a partition's priority"),
        (spec.partitions.iter().any(|one| one.preemptible.is_some()), Protocol::SHARED_LAB, "preemptible"),
        (spec.partitions.iter().any(|one| one.quota.is_some()), Protocol::SHARED_LAB, "a partition's quota"),
        (spec.partitions.iter().any(|one| one.user_quota.is_some()), Protocol::SHARED_LAB, "user_quota"),
        (
            spec.partitions.iter().any(super::health::has_scripts),
            Protocol::SHARED_LAB,
            "a prolog, epilog or health_check",
        ),
        (spec.partitions.iter().any(|one| one.skip_directory_checks), Protocol::SHARED_LAB, "skip_directory_checks"),
        (spec.users.values().any(|user| user.send_size.is_some()), Protocol::SENT_CODE, "send_size"),
        (spec.has_fractional_times(), Protocol::FRACTIONAL_TIMES, "a fraction of an hour or a minute"),
    ];
    for (_, needed, what) in features.into_iter().filter(|(is_used, ..)| *is_used) {
        protocol_version::require(tables, needed, what).map_err(JobRequestError::Precondition)?;
    }
    Ok(())
}
