//! The rules for the snapshots that are sent with jobs.

use std::path::{Component, Path};

use hoist_proto::{
    protocol::Protocol,
    spec::{CodeSnapshot, JobCode, JobSpec, QueueCaller},
    unit::parse_bytes,
};
use hoist_store::Tables;
use hoist_toolbox::SYSTEM_DIRS;

use super::{JobRequestError, owners};
use crate::protocol_version;

/// Nothing can be put below these: the kernel or Hoist has its own files there.
const RESERVED_DIRS: [&str; 4] = ["/.hoist", "/dev", "/proc", "/sys"];

/// Returns the id of the user whose snapshots a caller stores and uses. A program in a job of root is not root.
pub(crate) fn snapshot_owner(caller: &QueueCaller) -> Option<u32> {
    caller.run_as.as_ref().map(|run_as| run_as.uid).or(caller.uid)
}

/// Returns the most bytes that a user may send with a job.
pub(crate) fn max_bytes(tables: &Tables, user: &str) -> Result<u64, JobRequestError> {
    require_support(tables)?;

    let limit = owners::account_of(tables, user).send_size;
    Ok(limit.and_then(|size| parse_bytes(&size).ok()).unwrap_or(JobCode::DEFAULT_MAX_BYTES))
}

/// Refuses another user's snapshot, unless the caller may use the daemon, and so can read all images anyway.
pub(crate) fn check_owner(caller: &QueueCaller, spec: &JobSpec) -> Result<(), JobRequestError> {
    let Some(name) = spec.code.as_ref().map(|code| &code.snapshot.name) else { return Ok(()) };

    match CodeSnapshot::owner(name) {
        None => Err(JobRequestError::invalid(format!("{name:?} is not the name of a snapshot"))),
        owner if caller.run_as.is_some() && owner != snapshot_owner(caller) => {
            Err(JobRequestError::Forbidden(format!("snapshot {name} belongs to another user")))
        }
        Some(_) => Ok(()),
    }
}

/// Checks where a job wants its copy, and lets it start there unless it has another working directory.
pub(super) fn check_job(tables: &Tables, spec: &mut JobSpec) -> Result<(), JobRequestError> {
    let Some(code) = &spec.code else { return Ok(()) };
    require_support(tables)?;
    if spec.session.is_some() {
        return Err(JobRequestError::invalid(
            "--send is not supported for sessions: copy files to one with scp or rsync",
        ));
    }

    let target = Path::new(&code.target);
    let refuse =
        |why: &str| Err(JobRequestError::invalid(format!("invalid target {:?} of --send: {why}", code.target)));
    if !target.is_absolute()
        || target.parent().is_none()
        || target.components().any(|part| part == Component::ParentDir)
    {
        return refuse("expected an absolute path such as /code");
    }
    let is_system = SYSTEM_DIRS.iter().any(|dir| target == Path::new(dir));
    if is_system || RESERVED_DIRS.iter().any(|dir| target.starts_with(dir)) {
        return refuse("the system needs this directory");
    }
    if spec.container.mounts.iter().any(|mount| Path::new(&mount.target) == target) {
        return refuse("the job has a mount there; remove it, or choose another target with --send DIR:TARGET");
    }

    if spec.container.working_dir.as_ref().is_none_or(String::is_empty) {
        spec.container.working_dir = Some(code.target.clone());
    }
    Ok(())
}

fn require_support(tables: &Tables) -> Result<(), JobRequestError> {
    protocol_version::require(tables, Protocol::SENT_CODE, "--send").map_err(JobRequestError::Precondition)
}
