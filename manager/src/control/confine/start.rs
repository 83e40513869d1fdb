//! Starts without a plan. `hoist start` and `hoist restart` go straight to the engine, which knows neither the queue nor
//! the project's rule, and `compose start` uses definitions that were checked against the rule of an earlier time.

use hoist_proto::{
    label,
    spec::{Confinement, ContainerSpec, Task, TaskState},
};
use hoist_store::{RecordIndex, Tables};

use super::{FoundObjects, Review, gpus::gpus_of};
use crate::{
    control::{ControlApi, ControlError},
    tasks::newest_by_slot,
};

/// When a user may start a container, or start it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartPermission {
    Always,
    /// With its exit it loses its right to its GPUs. Only its node knows of the exit at once.
    WhileRunning,
}

/// What the managers' records say about a container.
enum Standing {
    /// It is a running replica that the project's rule counts.
    Running,
    /// It is such a replica that does not run.
    Stopped,
    /// It is a replica that has its turn in the queue.
    Admitted,
    /// Its service has given up its place in the queue, or waits for one.
    OutsideQueue,
    /// It has been replaced, or never belonged to a service.
    Unknown,
}

fn standing(tables: &Tables, project: &str, container: &str) -> Standing {
    let is_its_task = |task: &Task| task.status.container_id.as_deref() == Some(container);
    let is_running = |task: &Task| task.desired <= TaskState::Running && task.status.state == TaskState::Running;
    let mut tasks = tables.tasks().by(RecordIndex::Project, project);
    if let Some(task) = tasks.find(|task| is_its_task(task) && is_running(task)) {
        return if task.spec.queue.is_some() { Standing::Admitted } else { Standing::Running };
    }

    let services = tables.services().by(RecordIndex::Project, project);
    let mut replicas = services.flat_map(|service| newest_by_slot(tables, &service.id).into_values());
    match replicas.find(|task| is_its_task(task)) {
        Some(task) if task.spec.queue.is_some() => Standing::OutsideQueue,
        Some(_) => Standing::Stopped,
        None => Standing::Unknown,
    }
}

impl Review<'_> {
    /// Checks a service's container that starts again. What an admin has deployed is not bound by the rule.
    pub(in crate::control) fn started(&mut self, container: &ContainerSpec, one_off_gpus: u64) {
        if container.fence.is_some() && gpus_of(container) > 0 {
            self.gpus(one_off_gpus);
        }
    }
}

impl ControlApi {
    /// Refuses to start a container that would get what neither the queue nor the project's rule has counted.
    #[hoist_toolbox::boxed]
    pub async fn check_start(
        &self,
        confinement: &Confinement,
        id: &str,
        spec: &ContainerSpec,
    ) -> Result<StartPermission, ControlError> {
        let project = &confinement.project;
        let gpus = gpus_of(spec);
        let is_one_off = spec.labels.get(label::ONE_OFF).is_some_and(|value| value == "True");
        let refusal = |why: &str| {
            Err(ControlError::Forbidden(format!("{why}: start its service with \"hoist compose -p {project} start\"")))
        };
        let gpus_of_others = if gpus > 0 { self.gpus_outside_services(project, Some(id)).await } else { 0 };
        let review_replica =
            || self.review(confinement, &FoundObjects::default(), |review| review.started(spec, gpus_of_others));

        match self.inner.store.view(|tables| standing(tables, project, id)) {
            Standing::Running if review_replica().is_err() => Ok(StartPermission::WhileRunning),
            Standing::Running => Ok(StartPermission::Always),
            Standing::Stopped => review_replica().map(|()| StartPermission::Always),
            Standing::Admitted => Ok(StartPermission::WhileRunning),
            Standing::OutsideQueue => refusal("the container has to wait for its turn in the queue"),
            Standing::Unknown if gpus == 0 => Ok(StartPermission::Always),
            Standing::Unknown if is_one_off => {
                self.review(confinement, &FoundObjects::default(), |review| {
                    review.gpus(gpus.saturating_add(gpus_of_others));
                })?;
                Ok(StartPermission::Always)
            }
            Standing::Unknown => refusal("the container has GPUs, and is no current replica"),
        }
    }
}
