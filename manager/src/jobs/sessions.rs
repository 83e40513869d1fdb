//! The rules for interactive sessions, and where their files are.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{
        Job, JobRequest, JobSpec, JobState, MountKind, NodeState, QueueCaller, RecordMeta, SessionFiles, SessionSpec,
        Task, TaskState,
    },
    unit::{format_bytes_binary, format_duration, parse_bytes, parse_duration},
};
use hoist_store::{StoreError, Tables, Tx};

use super::{JobRequestError, owners::account_of};
use crate::{
    protocol_version,
    tasks::{may_be_running, node_name},
};

const DEFAULT_MAX_SESSIONS: u32 = 10;
const DEFAULT_MAX_STORED_BYTES: u64 = 50 << 30;
/// The name is also the container's host name.
const MAX_NAME_BYTES: usize = 63;

/// Refuses the settings of jobs that a session cannot have.
pub(super) fn check(tables: &Tables, spec: &JobSpec) -> Result<(), JobRequestError> {
    if spec.session.is_none() {
        return Ok(());
    }
    protocol_version::require(tables, Protocol::SESSIONS, "a session").map_err(JobRequestError::Precondition)?;
    // OpenSSH converts host names to lower case.
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    let name = &spec.name;
    if name.len() > MAX_NAME_BYTES || !name.starts_with(|c: char| c.is_ascii_lowercase()) || !name.bytes().all(is_plain)
    {
        return Err(JobRequestError::invalid(format!(
            "invalid session name {name:?}: expected a lower-case letter, then such letters, digits, - and _, up to \
             {MAX_NAME_BYTES} in all"
        )));
    }
    let mut mounts = spec.container.mounts.iter();
    let unsupported = [
        (spec.tasks > 1, "several tasks"),
        (spec.batch.is_some(), "a script"),
        (spec.checkpoint.is_some(), "a checkpoint"),
        (spec.deadline.is_some(), "a deadline"),
        (!spec.depends.is_empty() || spec.singleton, "dependencies"),
        (mounts.any(|mount| mount.kind == MountKind::Volume && mount.source.is_none()), "an anonymous volume"),
    ];
    match unsupported.into_iter().find(|(is_given, _)| *is_given) {
        Some((_, what)) => Err(JobRequestError::invalid(format!("a session cannot have {what}"))),
        None => Ok(()),
    }
}

/// Refuses a new session that its user may not have.
pub(super) fn admit(tables: &Tables, caller: &QueueCaller, request: &JobRequest) -> Result<(), JobRequestError> {
    if request.spec.session.is_none() {
        return Ok(());
    }
    if request.array.is_some() || request.user.is_some() || caller.job.is_some() {
        return Err(JobRequestError::invalid(
            "a session cannot be an array, be for another user, or be created by a job",
        ));
    }
    let (user, name) = (&caller.user, &request.spec.name);
    // The default is not refused, but shortened.
    if chosen_idle(&request.spec) != Some(SessionSpec::DEFAULT_IDLE) {
        check_idle(tables, &request.spec, user)?;
    }
    if of_user(tables, user).any(|job| job.spec.name == *name) {
        return Err(JobRequestError::Precondition(format!(
            "session {name} already exists: connect with ssh {name}.hoist, or remove it with hoist session rm {name}"
        )));
    }
    let most = account_of(tables, user).sessions.unwrap_or(DEFAULT_MAX_SESSIONS);
    if of_user(tables, user).count() >= most as usize {
        return Err(JobRequestError::Forbidden(format!(
            "user {user} may have {most} sessions at most, including stopped ones: remove one with hoist session rm"
        )));
    }
    match why_over_limit(tables, user) {
        Some(why) => Err(JobRequestError::Forbidden(format!("{why}: delete files in them, or use hoist session rm"))),
        None => Ok(()),
    }
}

/// Refuses an idle time that is longer than the rules allow.
pub(crate) fn check_idle(tables: &Tables, spec: &JobSpec, user: &str) -> Result<(), JobRequestError> {
    match idle_limit(tables, spec, user).filter(|allowed| Some(*allowed) != chosen_idle(spec)).map(format_duration) {
        Some(most) => Err(JobRequestError::Forbidden(format!(
            "the sessions of user {user} may be idle for {most} at most: use --idle {most} or less"
        ))),
        None => Ok(()),
    }
}

/// Returns the idle time after which a session stops. The rule also holds for sessions that are older than it.
pub(crate) fn idle_limit(tables: &Tables, spec: &JobSpec, user: &str) -> Option<Duration> {
    let most = account_of(tables, user).session_idle.and_then(|text| parse_duration(&text).ok());
    chosen_idle(spec).into_iter().chain(most).min()
}

fn chosen_idle(spec: &JobSpec) -> Option<Duration> {
    spec.session.as_ref()?.idle
}

/// Shortens a time limit that the partition no longer allows, so that the session can still start.
pub(crate) fn fit_time_limit(tables: &Tables, spec: &mut JobSpec) {
    let partition = tables.queue().and_then(|queue| queue.spec.partition(spec.partition.as_deref()));
    if let Some(hours) = partition.and_then(|partition| partition.max_time_hours) {
        spec.time_limit = spec.time_limit.min(Some(hours.duration()));
    }
}

pub(crate) fn of_user<'a>(tables: &'a Tables, user: &'a str) -> impl Iterator<Item = &'a Arc<Job>> {
    tables.jobs().iter().filter(move |job| job.spec.session.is_some() && job.user == user)
}

/// Returns how many bytes all sessions of a user may keep.
pub(crate) fn max_stored_bytes(tables: &Tables, user: &str) -> u64 {
    let size = account_of(tables, user).session_files;
    size.and_then(|size| parse_bytes(&size).ok()).unwrap_or(DEFAULT_MAX_STORED_BYTES)
}

/// Describes by how much a user's sessions exceed their limit, if they do.
pub(crate) fn why_over_limit(tables: &Tables, user: &str) -> Option<String> {
    let stored: u64 = of_user(tables, user).filter_map(|job| Some(job.status.files.as_ref()?.bytes)).sum();
    let most = max_stored_bytes(tables, user);
    (stored > most).then(|| {
        let [stored, most] = [stored, most].map(format_bytes_binary);
        format!("the sessions of user {user} keep {stored} of files, and the limit is {most}")
    })
}

/// Gives a machine that has joined again the sessions whose files it had as its former node.
pub(crate) fn inherit(tx: &mut Tx<'_>, node: &NodeId, former: &NodeId) -> Result<(), StoreError> {
    let files_there = |job: &Arc<Job>| {
        let files = job.status.files.as_ref().filter(|files| files.node == *former)?;
        Some((job.id.clone(), files.service.clone()))
    };

    for (id, service) in tx.jobs().iter().filter_map(files_there).collect::<Vec<_>>() {
        for task in tx.tasks_of(&service).map(|task| task.id.clone()).collect::<Vec<_>>() {
            tx.modify::<Task>(&task, |task| {
                // With the task, the node can remove the container later. It has stopped that when it left.
                task.node = Some(node.clone());
                if !task.status.state.is_final() || task.status.state == TaskState::Orphaned {
                    task.status.state = TaskState::Failed;
                    task.status.interrupted = true;
                }
            })?;
        }

        tx.modify::<Job>(&id, |job| {
            job.status.files.iter_mut().for_each(|files| files.node = node.clone());
            if let Some(image) = Arc::make_mut(&mut job.spec).image.as_mut().filter(|image| image.node == *former) {
                image.node = node.clone();
            }
        })?;
    }
    Ok(())
}

/// Returns why the cluster no longer has a session's files. It then does not start, as an empty one would hide the loss.
pub(crate) fn why_files_are_lost(tables: &Tables, job: &Job) -> Option<String> {
    let files = job.status.files.as_ref()?;
    let afresh = "to start afresh, remove the session and create it again";
    if tables.nodes().get(&files.node).is_none() {
        return Some(format!("the node with its files was removed; join that machine again, or {afresh}"));
    }

    let mut tasks = tables.tasks_of(&files.service);
    let has_container = tasks.any(|task| task.status.container_id.as_ref() == Some(&files.container));
    (!has_container).then(|| format!("the container with its files was removed; {afresh}"))
}

/// Returns the files of a session that does not run, if there are none to wait for: they are empty, and their node is away.
pub(crate) fn unreachable_empty_files<'a>(tables: &Tables, job: &'a Job) -> Option<&'a SessionFiles> {
    let is_stopped = job.status.state.is_final() || job.status.state == JobState::Pending;
    let files = job.status.files.as_deref().filter(|files| is_stopped && files.is_measured && files.bytes == 0)?;
    tables.nodes().get(&files.node).is_none_or(|node| node.status.state == NodeState::Down).then_some(files)
}

/// Returns why a session's files cannot be read now.
pub(crate) fn why_files_are_unavailable(tables: &Tables, job: &Job) -> Option<String> {
    let Some(files) = &job.status.files else { return why_files_are_unknown(tables, job) };
    why_files_are_lost(tables, job).or_else(|| {
        if tables.nodes().get(&files.node)?.status.state != NodeState::Ready {
            return Some(format!("its files are on node {}, which is down", node_name(tables, &files.node)));
        }
        let is_running = tables.tasks_of(&files.service).any(|task| may_be_running(tables, task));
        is_running.then(|| "its last container is being stopped".to_owned())
    })
}

/// A session that has no files in a recovered state may have got some since, which an empty start would hide.
fn why_files_are_unknown(tables: &Tables, job: &Job) -> Option<String> {
    if job.spec.session.is_none() || !is_from_before_recovery(tables, &job.meta) {
        return None;
    }

    let node = tables.nodes().iter().find(|node| node.status.may_run_unknown_tasks)?;
    Some(format!(
        "it may have files from before the recovery on node {}; if that never comes back: hoist node rm {}",
        node.display_name(),
        node.id
    ))
}

/// The number of a generation is the time of its beginning, in milliseconds.
pub(crate) fn is_from_before_recovery(tables: &Tables, record: &RecordMeta) -> bool {
    let generation = tables.cluster().map_or(0, |cluster| cluster.generation());
    u64::try_from(record.created.as_millisecond()).is_ok_and(|created| created < generation)
}
