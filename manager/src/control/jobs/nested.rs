//! Jobs that submit jobs.
//!
//! Each attempt of a script has a token, which its commands send with their requests. They then act as the job's owner,
//! but never as an admin, and the jobs that they submit have no rights that the script lacks.

use hoist_proto::spec::{
    ContainerSpec, FileContent, Job, JobBatch, JobRequest, JobState, Mount, NetworkMode, QueueCaller, RunAs, Security,
};

use super::{ControlApi, confine::confine};
use crate::control::ControlError;
use crate::hash::is_same_secret;

impl ControlApi {
    /// Returns the caller that a token stands for, as long as its job is running. `process` is the user of the process
    /// that has sent it.
    pub fn job_caller(&self, token: &str, process: &RunAs) -> Option<QueueCaller> {
        let id = token.split_once('.')?.0.parse().ok()?;
        self.inner.store.view(|tables| {
            let job = tables.jobs().get(&id).filter(|job| job.status.state == JobState::Running)?;
            let task = tables.tasks_of(job.status.service.as_ref()?).next()?;
            let file = task.spec.container.files.iter().rfind(|file| file.target == JobBatch::TOKEN_FILE)?;
            let is_valid = matches!(&file.content, FileContent::Inline(own) if is_same_secret(own, token));
            let run_as = job.spec.container.run_as.as_ref().unwrap_or(process);
            let caller = QueueCaller {
                user: job.user.clone(),
                uid: job.uid,
                run_as: Some(run_as.clone()),
                job: Some(id),
                login: job.spec.login.clone(),
                ..QueueCaller::default()
            };
            (is_valid && run_as.uid == process.uid).then_some(caller)
        })
    }
}

/// Gives a request the partition, the mounts and the sent code of the job that makes it, whose paths are the ones that it knows.
///
/// # Errors
/// Fails if a job that runs with the daemon's rights asks for anything that it does not have itself.
pub(super) fn inherit(request: &mut JobRequest, parent: &Job, process: &RunAs) -> Result<(), ControlError> {
    let (spec, of_parent) = (&mut request.spec, &parent.spec.container);
    spec.partition = spec.partition.take().or_else(|| parent.spec.partition.clone());
    spec.code = spec.code.take().or_else(|| parent.spec.code.clone().filter(|_| spec.session.is_none()));
    if spec.container.image == of_parent.image {
        (spec.image, spec.registry_auth) = (parent.spec.image.clone(), parent.spec.registry_auth.clone());
    }
    if of_parent.run_as.is_none() {
        return run_like(request, parent, process);
    }
    let container = &mut spec.container;
    if container.image != JobBatch::NODE_FILES_IMAGE {
        let inherited =
            of_parent.mounts.iter().filter(|mount| container.mounts.iter().all(|own| own.target != mount.target));
        container.mounts.extend(inherited.cloned().collect::<Vec<_>>());
    }
    Ok(())
}

/// Makes a job run with the mounts, network and privileges of a job that is not confined to its owner, and as the user
/// of the calling process. Nothing can check other mounts for such a job: the node opens them as root.
fn run_like(request: &mut JobRequest, parent: &Job, process: &RunAs) -> Result<(), ControlError> {
    let (container, of_parent) = (&mut request.spec.container, &parent.spec.container);
    let refuse = |what: &str| {
        Err(ControlError::Forbidden(format!(
            "job {} cannot submit a job with {what}, which it does not have itself",
            parent.label()
        )))
    };
    let is_known =
        |mount: &Mount| of_parent.mounts.iter().any(|own| (&own.source, &own.target) == (&mount.source, &mount.target));
    if let Some(mount) = container.mounts.iter().find(|mount| !is_known(mount)) {
        return refuse(&format!("the mount on {}", mount.target));
    }
    if container.image == JobBatch::NODE_FILES_IMAGE {
        return refuse("the node's own files");
    }
    if container.user.take().is_some_and(|user| Some(user) != of_parent.user) {
        return refuse("another user");
    }
    if ![&NetworkMode::Networks, &of_parent.network_mode].contains(&&container.network_mode) {
        return refuse("another network");
    }
    container.mounts.clear();
    confine(request, &parent.user, process)?;
    let spec = &mut request.spec;
    spec.container = ContainerSpec {
        group_add: of_parent.group_add.clone(),
        mounts: of_parent.mounts.clone(),
        network_mode: of_parent.network_mode.clone(),
        networks: of_parent.networks.clone(),
        // Another image may have setuid programs.
        security: Security {
            no_new_privileges: of_parent.security.no_new_privileges || process.uid != 0,
            ..of_parent.security.clone()
        },
        namespaces: of_parent.namespaces.clone(),
        runtime: of_parent.runtime.clone(),
        run_as: None,
        ..std::mem::take(&mut spec.container)
    };
    // Only a script that runs as in its submitter's shell has the node's network.
    if let Some(batch) =
        spec.batch.as_mut().filter(|_| parent.spec.batch.as_ref().is_none_or(|own| own.submitter.is_none()))
    {
        batch.submitter = None;
    }
    Ok(())
}
