//! The steps around the container of a job: the node's checks and the prolog before it, and the epilog after it.
//!
//! The task's end is reported only after its epilog. Until then the queue keeps its devices from other jobs, and an agent
//! that restarts finds the task unfinished.

use std::time::Duration;

use hoist_proto::spec::{
    Admission, JobDirectory, JobPhase, JobTaskSpec, JobTaskStatus, NodeFault, NodeFaultSource, StopCause, Task,
    TaskState, TaskStatus,
};

use super::driver::{NextStep, TaskDriver};
use crate::Machine;

const EPILOG_POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) fn has_epilog(task: &Task) -> bool {
    task.spec.job.as_ref().is_some_and(|job| job.epilog.is_some())
}

/// Runs the epilog of a task that has one.
pub(crate) async fn run_epilog(machine: &dyn Machine, task: &Task, exit_code: Option<i32>) -> Result<(), NodeFault> {
    let Some(mut epilog) = task.spec.job.as_ref().and_then(|job| job.epilog.clone()) else { return Ok(()) };

    epilog.variables.extend(exit_code.map(|code| ("HOIST_JOB_EXIT_CODE".to_owned(), code.to_string())));
    machine.run_script(&epilog, NodeFaultSource::Epilog).await
}

impl TaskDriver {
    /// Takes a step from the task's acceptance towards its preparation.
    pub(super) async fn admit_job(&mut self, task: &Task, job: &JobTaskSpec) -> NextStep {
        if let Some(JobPhase::Waiting(missing)) = self.status.job_phase() {
            let paths: Vec<&str> = missing.iter().map(|directory| directory.path.as_str()).collect();
            let why = format!("cannot access {}", paths.join(", "));

            return match task.job_orders.admission {
                None => NextStep::Wait,
                Some(Admission::Granted) => self.begin_preparation(),
                Some(Admission::Refused) => self.refuse_job(task, None, why).await,
            };
        }
        if self.waits_for_epilog(task) {
            return NextStep::Pause(EPILOG_POLL_INTERVAL);
        }
        if job.prolog.is_some() {
            self.enter(JobPhase::Prolog);
        }

        let mut desired = self.desired.clone();
        let checked = tokio::select! {
            biased;
            _ = desired.wait_for(|task| task.desired > TaskState::Running) => return NextStep::Again,
            checked = self.check_node(job) => checked,
        };

        match checked {
            Ok(missing) if missing.is_empty() && !job.waits_for_others => self.begin_preparation(),
            Ok(missing) => {
                self.enter(JobPhase::Waiting(missing));
                NextStep::Again
            }
            Err(fault) => self.refuse_job(task, Some(fault.clone()), fault.reason).await,
        }
    }

    /// Returns the directories that the node lacks. They come last, because the prolog may create them.
    async fn check_node(&self, job: &JobTaskSpec) -> Result<Vec<JobDirectory>, NodeFault> {
        let machine = self.machine();
        machine.check_disk()?;

        // After a reboot, jobs arrive before the leader's next check.
        if let Some(check) = &job.health_check {
            let mut passed = self.worker.inner.passed_checks.lock().await;
            if !passed.contains(&check.command) {
                machine.run_script(check, NodeFaultSource::HealthCheck).await?;
                passed.insert(check.command.clone());
            }
        }

        if let Some(prolog) = &job.prolog {
            machine.run_script(prolog, NodeFaultSource::Prolog).await?;
        }
        Ok(machine.missing_directories(&job.directories).await)
    }

    /// Returns whether the task has a device of one that the queue gave up while the node was away.
    fn waits_for_epilog(&self, task: &Task) -> bool {
        if task.devices.is_empty() {
            return false;
        }

        let is_in_the_way = |other: &&Task| {
            let mut devices = other.devices.iter();
            has_epilog(other)
                && !other.status.state.is_final()
                && devices.any(|one| task.devices.iter().any(|own| own.kind == one.kind && own.name == one.name))
        };
        let is_over = |other: &Task| self.worker.reports().get(&other.id).is_some_and(|now| now.state.is_final());

        let known = self.worker.inner.records.lock_state();
        let stopped = known.assigned.tasks.values().filter(|other| other.desired > TaskState::Running);
        stopped.chain(known.assigned.leaving.values()).filter(is_in_the_way).any(|other| !is_over(other))
    }

    fn enter(&mut self, phase: JobPhase) {
        let job = Some(Box::new(JobTaskStatus { phase: Some(phase), fault: None }));
        self.set(TaskStatus { job, ..self.status.clone() });
    }

    fn begin_preparation(&mut self) -> NextStep {
        self.status.job = None;
        self.report(TaskState::Preparing, "being prepared");
        NextStep::Again
    }

    async fn refuse_job(&mut self, task: &Task, fault: Option<NodeFault>, why: String) -> NextStep {
        self.status.job = Some(Box::new(JobTaskStatus { phase: Some(JobPhase::Refused), fault }));
        self.reject(task, "cannot be started", why).await
    }

    /// Puts a job's failed start down to the node, if its disk has filled up in the meantime.
    pub(super) fn blame_full_disk(&mut self, task: &Task) {
        if task.spec.job.is_some()
            && self.status.job.is_none()
            && let Err(fault) = self.machine().check_disk()
        {
            self.status.job = Some(Box::new(JobTaskStatus { phase: Some(JobPhase::Refused), fault: Some(fault) }));
        }
    }

    /// Sends the signal that the manager requested to a running container. After a restart, the agent sends it again,
    /// because it does not know whether its predecessor did.
    pub(super) async fn pass_signal_on(&mut self, task: &Task) {
        let round = Some(task.job_orders.signal_round);
        let Some(signal) = task.signal.as_ref().filter(|_| self.signalled != round) else { return };
        let Some(container) = self.container.as_ref().filter(|_| self.status.state == TaskState::Running) else {
            return;
        };

        self.signalled = round;
        self.announce_stop(task, task.job_orders.stop_cause).await;
        if let Err(error) = self.machine().signal(&container.id, signal).await {
            tracing::warn!(task = %task.id, signal, error, "cannot send the signal to the task's container");
        }
    }

    /// Tells a script's helper why it is about to be stopped.
    pub(super) async fn announce_stop(&self, task: &Task, cause: Option<StopCause>) {
        let is_script = task.spec.job.as_ref().is_some_and(|job| job.is_script);

        if let Some(container) = self.container.as_ref().filter(|_| is_script)
            && let Some(signal) = cause.and_then(StopCause::signal)
            && let Err(error) = self.machine().signal(&container.id, signal).await
        {
            tracing::debug!(task = %task.id, error, "cannot tell a job why it is stopped");
        }
    }

    /// Returns the status for the managers and the disk, which must not learn of the end before the epilog has run.
    pub(super) fn reportable_status(&self) -> TaskStatus {
        if !self.owes_epilog || !self.status.state.is_final() {
            return self.status.clone();
        }

        let task = self.desired.borrow().clone();
        let before = self.worker.reports().get(&task.id).unwrap_or(task.status);
        let job = JobTaskStatus { phase: Some(JobPhase::Epilog), fault: self.status.node_fault().cloned() };
        if before.state.is_final() { before } else { TaskStatus { job: Some(Box::new(job)), ..before } }
    }

    /// Runs the epilog of a task that has just ended, and reports the end.
    pub(super) async fn finish_job(&mut self) {
        if !self.owes_epilog || !self.status.state.is_final() {
            return;
        }

        // The last agent may have reported the end without saving it, and the devices may have their next job.
        self.worker.wait_until_confirmed().await;
        let task = self.desired.borrow().clone();
        let is_reported = task.status.state.is_final() && task.status.state != TaskState::Orphaned;

        if !is_reported && let Err(fault) = run_epilog(&*self.machine(), &task, self.status.exit_code).await {
            self.status.job.get_or_insert_default().fault.get_or_insert(fault);
        }

        self.owes_epilog = false;
        if let Some(job) = &mut self.status.job {
            job.phase.take_if(|phase| *phase != JobPhase::Refused);
        }
        self.worker.reports().set(&task.id, self.status.clone());
        self.worker.note_change();
    }
}
