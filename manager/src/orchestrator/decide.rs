//! Compares one service's actual tasks with its desired state.

use std::time::Duration;

use hoist_proto::{
    clock::{Timestamp, is_pausing},
    id::TaskId,
    spec::{Availability, Service, ServiceLifecycle, ServiceMode, Task, TaskState},
};
use hoist_scheduler::{faulty_device, set_aside_device};
use hoist_store::Tables;

use super::{ReconcileDecision, ReconcileStep, handover, job, reaper, slot, update};
use crate::{
    placement,
    tasks::{self, RestartVerdict, release, verdict},
};

/// The input of a pass, and its decisions so far.
pub(crate) struct ReconcileContext<'a> {
    pub(crate) tables: &'a Tables,
    pub(crate) now: Timestamp,
    pub(crate) new_id: &'a mut dyn FnMut() -> TaskId,
    pub(crate) decision: ReconcileDecision,
}

impl ReconcileContext<'_> {
    /// Returns whether a service's containers have to wait until others have ended.
    pub(crate) fn stops_later(&mut self, service: &Service) -> bool {
        let first = tasks::stops_after(self.tables, service);
        self.decision.awaits.extend(first.map(|other| other.id.clone()));
        first.is_some()
    }

    /// Like [`Self::stops_later`], for containers that are replaced or restarted.
    pub(crate) fn replaces_later(&mut self, service: &Service) -> bool {
        tasks::is_on_one_machine(self.tables, &service.spec) && self.stops_later(service)
    }
}

/// Decides the reconciliation steps for one service.
pub(crate) fn decide(
    tables: &Tables,
    service: &Service,
    now: Timestamp,
    new_id: &mut dyn FnMut() -> TaskId,
) -> ReconcileDecision {
    let mut context = ReconcileContext { tables, now, new_id, decision: ReconcileDecision::default() };
    match service.spec.lifecycle {
        ServiceLifecycle::Removed => remove(&mut context, service),
        ServiceLifecycle::Stopped => stop(&mut context, service),
        ServiceLifecycle::Created | ServiceLifecycle::Running => match service.spec.mode {
            ServiceMode::Replicated { replicas } => {
                let slots = slot::replicated(tables, service, replicas);
                update::run(&mut context, service, slots);
            }
            ServiceMode::Global => {
                let slots = slot::global(&mut context, service);
                update::run(&mut context, service, slots);
            }
            ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
                job::replicated(&mut context, service, max_concurrent, total_completions);
            }
            ServiceMode::GlobalJob => job::global(&mut context, service),
        },
    }
    start_waiting(&mut context, service);
    reaper::run(&mut context, service);
    context.decision
}

/// Removes everything: containers, then records, then the service itself.
fn remove(context: &mut ReconcileContext<'_>, service: &Service) {
    let tables = context.tables;
    if context.stops_later(service) {
        return;
    }
    if tables.tasks_of(&service.id).next().is_none() {
        context
            .decision
            .steps
            .push(ReconcileStep::RemoveService { service: service.id.clone(), name: service.spec.name.clone() });
        return;
    }
    for task in tables.tasks_of(&service.id) {
        if task.desired != TaskState::Remove {
            context.decision.set_desired_state(task, TaskState::Remove, "the service is removed");
        }
    }
}

fn stop(context: &mut ReconcileContext<'_>, service: &Service) {
    if context.stops_later(service) {
        return;
    }
    for task in context.tables.tasks_of(&service.id) {
        if task.desired <= TaskState::Running {
            context.decision.set_desired_state(task, TaskState::Shutdown, "the service is stopped");
        }
    }
}

/// Starts tasks that have waited long enough and whose dependencies are met.
fn start_waiting(context: &mut ReconcileContext<'_>, service: &Service) {
    if service.spec.lifecycle != ServiceLifecycle::Running {
        return;
    }
    let (tables, now) = (context.tables, context.now);
    let mut may_start = None;
    let mut awaited = None;
    let touched: Vec<TaskId> = context
        .decision
        .steps
        .iter()
        .filter_map(|step| match step {
            ReconcileStep::Desire { task, .. } | ReconcileStep::Forget { task, .. } => Some(task.clone()),
            _ => None,
        })
        .collect();
    let delay = service.spec.task.restart.as_ref().map_or(Duration::ZERO, |policy| policy.delay);
    let mut start = |task: &Task, decision_wake: &mut Option<Timestamp>| {
        if let Some(at) = task.start_after.filter(|at| is_pausing(*at, delay, now)) {
            *decision_wake = Some(decision_wake.map_or(at, |wake| wake.min(at)));
            return false;
        }
        if handover::awaits_predecessor(tables, service, task) {
            return false;
        }
        // Like the engine's restarts, these do not wait for dependencies, which may never be ready again.
        if tasks::is_restart(task) && task.spec.restart.as_ref().is_some_and(|policy| policy.follows_compose) {
            return true;
        }
        *may_start.get_or_insert_with(|| {
            let has_dependencies = tasks::may_start(tables, service);
            awaited = has_dependencies.then(|| tasks::starts_after_others(tables, service)).flatten();
            if has_dependencies { awaited.is_none() } else { release::may_resume(tables, service) }
        })
    };
    let mut wake = context.decision.wake;
    let mut started = Vec::new();
    for task in tables.tasks_of(&service.id) {
        if task.desired < TaskState::Running
            && !task.status.state.is_final()
            && !touched.contains(&task.id)
            && start(task, &mut wake)
        {
            started.push(ReconcileStep::Start {
                task: task.id.clone(),
                name: super::step::name(task),
                with: tasks::started_with(tables, service),
            });
        }
    }
    // A task that is created in this very pass need not be written twice.
    for step in &mut context.decision.steps {
        if let ReconcileStep::Create { task, .. } = step
            && start(task, &mut wake)
        {
            task.desired = TaskState::Running;
            task.started_with = tasks::started_with(tables, service);
        }
    }
    context.decision.steps.extend(started);
    context.decision.wake = wake;
    context.decision.awaits.extend(awaited.map(|other| other.id.clone()));

    // It matters to such a service if a dependency of its dependencies fails.
    if release::outlasts_dependencies(service) {
        let unmet = release::unmet_dependencies(tables, service).into_iter();
        let others = unmet.filter_map(|(dependency, _)| tables.services().named(&dependency.service));
        context.decision.awaits.extend(others.map(|other| other.id.clone()));
    }
}

/// Whether the task has run to its end and should stay ended, whatever happens to its node.
pub(crate) fn is_done(service: &Service, task: &Task) -> bool {
    task.desired <= TaskState::Running
        && match task.status.state {
            TaskState::Complete if service.spec.mode.is_job() => true,
            TaskState::Complete | TaskState::Shutdown | TaskState::Failed => {
                verdict(service, task) == RestartVerdict::Leave
            }
            _ => false,
        }
}

/// Returns why a task cannot stay on its node, if it cannot: for example, the node is drained, or no longer meets the
/// service's constraints.
pub(crate) fn displaced(tables: &Tables, service: &Service, task: &Task) -> Option<&'static str> {
    let node = tables.nodes().get(task.node.as_ref()?)?;
    let is_left_to_queue =
        task.spec.job.as_ref().is_some_and(|job| job.gets_notice) && task.status.state == TaskState::Running;
    if node.spec.availability == Availability::Drain
        && !is_left_to_queue
        && placement::moves::moved_with(tables, task).is_none()
        && placement::bridges::awaited_neighbour(tables, task).is_none()
    {
        return Some("its node is drained");
    }
    if faulty_device(task, node).is_some() {
        return Some("one of its devices is faulty");
    }
    // Its container can only have the devices with which it was created.
    if task.status.is_restarting() && set_aside_device(task, node).is_some() {
        return Some("it has exited, and one of its devices is set aside");
    }
    if placement::is_separated_from_companion(tables, task) {
        return Some("the container with which it shares namespaces or mounts is on another node");
    }
    if placement::bridges::is_cut_off(tables, task) {
        return Some("the services with which it shares a bridge network are on another node");
    }
    (!service.spec.task.placement.is_met_by(node)).then_some("its node no longer meets the constraints")
}
