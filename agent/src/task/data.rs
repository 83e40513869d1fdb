//! What a task waits for because of its data: its predecessor has stopped, and the managers know where it will write.

use std::time::Duration;

use hoist_proto::spec::{ClaimOwner, ClaimScope, OtherWriter, Task, TaskState};
use tokio::time::Instant;

use super::driver::{NextStep, PREDECESSOR_POLL_INTERVAL, TaskDriver};
use super::starting::BegunStart;
use crate::claims::AnnouncedClaim;

/// How long to wait for a writer that no task of this node is stopping.
const UNASSIGNED_WRITER_TIMEOUT: Duration = Duration::from_secs(60);
/// After this long, a wait for the managers is shown; a standalone machine goes on without its own.
const CLAIM_STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the node's tasks say about another container that writes to the same data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriterRole {
    /// The managers want both to run, or it is not this task's concern.
    Neighbour,
    /// A task is stopping it, and this one takes over.
    Leaving,
    /// This task takes over, but no task is known to stop it.
    Abandoned,
}

impl TaskDriver {
    /// Returns how to go on if a container that this one replaces can still write to its data.
    pub(super) async fn wait_for_other_writers(&mut self, task: &Task) -> Option<NextStep> {
        let container = self.container.as_ref().filter(|_| ClaimScope::of_task(task) != ClaimScope::Nothing)?;
        let writers = self.machine().other_writers(&container.id, &|id| self.worker.inner.starting.contains(id));
        let mut roles = writers.iter().map(|writer| (writer, self.role_of(writer, task)));
        let (writer, role) = roles.find(|(_, role)| *role != WriterRole::Neighbour)?;

        let since = *self.waits_for_writer_since.get_or_insert_with(Instant::now);
        if role == WriterRole::Abandoned && since.elapsed() >= UNASSIGNED_WRITER_TIMEOUT {
            let why = format!("container {0} still writes to its data; stop it with \"hoist stop {0}\"", writer.name);
            return Some(self.reject(task, "cannot be started", why).await);
        }

        self.report(TaskState::Ready, &format!("waiting until container {} no longer writes to its data", writer.name));
        Some(NextStep::Pause(PREDECESSOR_POLL_INTERVAL))
    }

    /// Makes the task's successors wait as if its container were running. An order to stop does not interrupt a start.
    pub(super) fn begin_start(&self, task: &Task) -> Option<BegunStart> {
        Some(self.worker.inner.starting.begin(&task.id, &self.container.as_ref()?.id))
    }

    fn role_of(&self, writer: &OtherWriter, task: &Task) -> WriterRole {
        let known = self.worker.inner.records.lock_state();
        let candidates = known
            .assigned
            .tasks
            .values()
            .filter(|other| other.service == writer.claimant.service || other.adopted.is_some());
        let mut desired_states = Vec::new();
        for other in candidates {
            let status = self.worker.reports().get(&other.id).unwrap_or_else(|| other.status.clone());
            if status.container_id.as_deref() == Some(writer.id.as_str()) {
                desired_states.push((other.desired, status.state));
            }
        }

        let is_same_slot = writer.claimant.owner == ClaimOwner::of(task);
        let is_other_service = writer.claimant.service != task.service;
        let is_same_project = task.project.is_some() && writer.claimant.project.as_deref() == task.project.as_deref();
        let is_wanted = desired_states.iter().any(|(desired, _)| *desired <= TaskState::Running);
        let is_being_removed = desired_states.iter().any(|(desired, _)| *desired == TaskState::Remove);
        let is_being_stopped = is_being_removed || desired_states.iter().any(|(_, state)| !state.is_final());

        if is_wanted {
            WriterRole::Neighbour
        } else if is_same_slot && is_being_stopped || is_other_service && is_being_removed {
            WriterRole::Leaving
        } else if is_same_slot || is_other_service && is_same_project && desired_states.is_empty() {
            WriterRole::Abandoned
        } else {
            WriterRole::Neighbour
        }
    }

    /// Tells the managers where the container will write. In a cluster, it waits until they have stored that: if this node
    /// were lost just after the start, they would otherwise start the task elsewhere without its data.
    ///
    /// Fails with the next step if the task changes meanwhile.
    pub(super) async fn announce_claim(&mut self, task: &Task) -> Result<Option<AnnouncedClaim>, NextStep> {
        let Some(container) = self.container.as_ref().filter(|_| self.status.state == TaskState::Ready) else {
            return Ok(None);
        };
        let scope = ClaimScope::of_task(task);
        let claim = self.machine().intended_claim(&container.id).await;
        let Some(claim) = claim.filter(|claim| claim.data.iter().any(|data| scope.covers(data))) else {
            return Ok(None);
        };

        let announced = self.worker.inner.claims.announce(&task.id, claim);
        let is_standalone = self.worker.inner.records.data_path().is_none();
        if is_standalone || tokio::time::timeout(CLAIM_STORE_TIMEOUT, announced.stored()).await.is_ok() {
            // An order to stop may have arrived during the wait.
            let is_outdated = self.desired.has_changed().unwrap_or(true);
            return if is_outdated { Err(NextStep::Again) } else { Ok(Some(announced)) };
        }

        self.report(TaskState::Ready, "waiting until a manager has recorded where it writes");
        tokio::select! {
            biased;
            _ = self.desired.changed() => Err(NextStep::Again),
            () = announced.stored() => Ok(Some(announced)),
        }
    }
}

/// Lets a standalone machine's manager store the claim before it hears that the task runs. That is written while the
/// container starts, so it costs no time.
pub(super) async fn finish_announcement(announced: Option<AnnouncedClaim>) {
    if let Some(announced) = announced {
        let _ = tokio::time::timeout(CLAIM_STORE_TIMEOUT, announced.stored()).await;
    }
}
