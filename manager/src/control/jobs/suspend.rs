//! An admin's requests to suspend and resume jobs, and the right to send them signals.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    protocol::Protocol,
    spec::{Job, JobState, NodeState, QueueCaller, Task, TaskFreeze},
};
use hoist_store::{Tables, Tx, WatchWakeup};

use super::{ControlApi, find_own, job_of};
use crate::{
    control::ControlError,
    jobs::{is_admin, suspension},
    protocol_version,
    tasks::node_name,
};

/// How long the nodes have to confirm that they have frozen or thawed a job.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);

impl ControlApi {
    /// Freezes the processes of running jobs, and returns once their nodes have done so.
    ///
    /// # Errors
    /// Fails for callers who are not admins, and if none of the jobs is running. If a node does not freeze its part,
    /// the jobs are resumed, as they would otherwise run without a time limit.
    #[hoist_toolbox::boxed]
    pub async fn suspend_jobs(&self, caller: QueueCaller, name: &str) -> Result<Vec<String>, ControlError> {
        let suspend = |tx: &mut Tx<'_>| {
            let mut jobs = running_jobs(tx, &caller, name, "suspend")?;
            jobs.retain(|job| !job.is_suspended());
            protocol_version::require(tx, Protocol::SHARED_LAB, "suspending a job")
                .map_err(ControlError::Precondition)?;

            for job in &jobs {
                check_nodes(tx, job)?;
                suspension::suspend(tx, job)?;
            }
            Ok::<_, ControlError>(jobs)
        };
        let jobs = self.inner.store.update(suspend).await?;

        let Some(problem) = self.await_nodes(&jobs).await else { return Ok(labels(&jobs)) };
        let undo = |tx: &mut Tx<'_>| {
            let current: Vec<_> = jobs.iter().filter_map(|job| tx.jobs().get(&job.id).cloned()).collect();
            current.iter().try_for_each(|job| suspension::resume(tx, job))
        };
        self.inner.store.update(undo).await?;

        Err(ControlError::Conflict(format!("cannot suspend job {name}, which keeps running: {problem}")))
    }

    /// Lets suspended jobs continue, and returns once their nodes have thawed them.
    ///
    /// # Errors
    /// Fails for callers who are not admins, if none of the jobs is suspended, and if a node does not confirm.
    #[hoist_toolbox::boxed]
    pub async fn resume_jobs(&self, caller: QueueCaller, name: &str) -> Result<Vec<String>, ControlError> {
        let resume = |tx: &mut Tx<'_>| {
            let mut jobs = running_jobs(tx, &caller, name, "resume")?;
            jobs.retain(|job| job.is_suspended());
            if jobs.is_empty() {
                return Err(ControlError::Conflict(format!("cannot resume job {name}: it is not suspended")));
            }

            jobs.iter().try_for_each(|job| suspension::resume(tx, job))?;
            Ok(jobs)
        };
        let jobs = self.inner.store.update(resume).await?;

        match self.await_nodes(&jobs).await {
            None => Ok(labels(&jobs)),
            Some(problem) => {
                Err(ControlError::Conflict(format!("job {name} continues as soon as its node can thaw it: {problem}")))
            }
        }
    }

    /// Returns whether the caller may send signals to a job's container, which needs the right to cancel the job.
    pub fn may_signal(&self, caller: &QueueCaller, container: &str) -> bool {
        self.inner.store.view(|tables| {
            job_of(tables, container).is_some_and(|job| find_own(tables, caller, job.id.as_str()).is_ok())
        })
    }

    /// Waits until the jobs' containers are frozen or thawed as requested; returns the reason if they are not.
    async fn await_nodes(&self, jobs: &[Arc<Job>]) -> Option<String> {
        let deadline = tokio::time::Instant::now() + CONFIRMATION_TIMEOUT;
        let ((), mut watch) = self.inner.store.watch(|_| ());

        loop {
            let (node, error) = self.inner.store.view(|tables| {
                let services = jobs.iter().filter_map(|job| job.status.service.as_ref());
                let task = services.flat_map(|service| tables.tasks_of(service)).find(|task| is_behind(task))?;
                Some((node_name(tables, task.node.as_ref()?), task.status.error.clone()))
            })?;
            if let Some(error) = error {
                return Some(format!("node {node}: {error}"));
            }

            if let Err(_) | Ok(WatchWakeup::Closed) = tokio::time::timeout_at(deadline, watch.next()).await {
                let seconds = CONFIRMATION_TIMEOUT.as_secs();
                return Some(format!("node {node} has not confirmed it within {seconds} s; see hoist job show"));
            }
        }
    }
}

fn is_behind(task: &Task) -> bool {
    !task.status.state.is_final() && task.status.is_paused() != (task.freeze == Some(TaskFreeze::Frozen))
}

fn labels(jobs: &[Arc<Job>]) -> Vec<String> {
    jobs.iter().map(|job| job.label()).collect()
}

/// Returns the running jobs with this name, for an admin. The errors contain the words that scripts know from Slurm.
fn running_jobs(tables: &Tables, caller: &QueueCaller, name: &str, verb: &str) -> Result<Vec<Arc<Job>>, ControlError> {
    if !is_admin(tables, caller) {
        return Err(ControlError::Forbidden(format!("permission denied: only an admin can {verb} a job")));
    }

    let mut jobs = find_own(tables, caller, name)?;
    let is_pending = jobs.iter().any(|job| job.status.state == JobState::Pending);
    jobs.retain(|job| job.status.state == JobState::Running && job.status.leaving.is_none());

    if jobs.is_empty() {
        let why = if is_pending { "pending execution" } else { "already completing or completed" };
        return Err(ControlError::Conflict(format!("cannot {verb} job {name}: it is {why}")));
    }
    Ok(jobs)
}

fn check_nodes(tables: &Tables, job: &Job) -> Result<(), ControlError> {
    for node in job.status.nodes.iter().filter_map(|id| tables.nodes().get(id)) {
        let why = match node.status.state {
            NodeState::Down => "is down",
            _ if node.description.protocol < Protocol::SHARED_LAB => "runs an older version of Hoist; upgrade it",
            _ => continue,
        };

        let message = format!("cannot suspend job {}: node {} {why}", job.label(), node.display_name());
        return Err(ControlError::Precondition(message));
    }
    Ok(())
}
