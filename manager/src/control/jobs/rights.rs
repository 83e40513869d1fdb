//! Decides with whose rights a submitted job runs.

use std::path::Path;

use hoist_proto::spec::{
    JobBatch, JobLogin, JobRequest, JobSpec, QueueCaller, RunAs, SeccompChoice, private_image_owner,
};
use hoist_store::Tables;
use hoist_toolbox::SYSTEM_DIRS;

use super::{confine::confine, nested};
use crate::control::ControlError;

/// Restricts a request to what its caller may do. A job runs as its owner if that user is unprivileged, if it is a
/// session, or if it runs on the node's own files; one that another job submits has at most that job's rights.
///
/// # Errors
/// The error names the first setting that the caller may not use.
pub(in crate::control) fn restrict(
    tables: &Tables,
    caller: &QueueCaller,
    request: &mut JobRequest,
) -> Result<(), ControlError> {
    let is_for_other = request.user.as_ref().is_some_and(|user| *user != caller.user);
    request.spec.login = caller.login.clone().map(|login| JobLogin {
        is_for_other: login.is_for_other || is_for_other,
        granted_priority: None,
        ..login
    });

    let node_files = request.spec.container.image == JobBatch::NODE_FILES_IMAGE;
    let of_session = request.spec.session.as_mut().and_then(|session| session.submitter.take());
    // Those who may use the daemon can choose another user for their session.
    let is_personal = of_session.as_ref().is_some_and(|owner| owner.uid != 0) && request.spec.container.user.is_none();
    let submitter = request.spec.batch.as_ref().and_then(|batch| batch.submitter.clone()).or(of_session);
    if node_files && submitter.is_none() {
        return Err(ControlError::invalid(
            "only sessions, and scripts and commands of sbatch and srun, can run on the node's own files",
        ));
    }
    if caller.run_as.is_some()
        && private_image_owner(&request.spec.container.image).is_some_and(|uid| Some(uid) != caller.uid)
    {
        return Err(ControlError::Forbidden(format!("image {} belongs to another user", request.spec.container.image)));
    }
    crate::jobs::code::check_owner(caller, &request.spec)?;
    let run_as = match caller.job.as_ref().zip(caller.run_as.as_ref()) {
        Some((id, process)) => {
            let parent = tables.jobs().get(id).ok_or_else(|| ControlError::NoSuchJob(id.to_string()))?;
            nested::inherit(request, parent, process)?;
            parent.spec.container.run_as.clone()
        }
        None => caller.run_as.clone().or_else(|| submitter.clone().filter(|_| node_files || is_personal)),
    };
    let Some(run_as) = run_as else { return Ok(()) };
    let home = submitter.and_then(|submitter| submitter.home);
    confine(request, &caller.user, &RunAs { home, node_files, ..run_as })?;
    if node_files { open_to_node(&mut request.spec) } else { Ok(()) }
}

/// Lets a job on the node's files do what its owner's shell can do there, such as creating a user namespace for
/// Apptainer. It still has no capabilities, and only its own devices.
fn open_to_node(spec: &mut JobSpec) -> Result<(), ControlError> {
    let code = spec.code.as_ref().map(|code| code.mount());
    let container = &mut spec.container;
    let is_system =
        |target: &str| target != "/dev/shm" && SYSTEM_DIRS.iter().any(|dir| Path::new(target).starts_with(dir));
    let mut mounts = container.mounts.iter().chain(&code);
    if let Some(mount) = mounts.find(|mount| is_system(&mount.target) || mount.target.contains("..")) {
        let target = &mount.target;
        return Err(ControlError::invalid(format!("cannot mount on {target}: the job has the node's own files there")));
    }
    let security = &mut container.security;
    (security.seccomp, security.apparmor) = (SeccompChoice::Unconfined, Some("unconfined".into()));
    security.selinux = vec!["disable".into()];
    Ok(())
}
