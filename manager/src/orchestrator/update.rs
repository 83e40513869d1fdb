//! Fills slots that lack a task, and replaces tasks of an older definition: as many at once and in the order that the
//! service asks for, while watching for failures.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    clock::Timestamp,
    spec::{
        FailureAction, Health, Lifecycle, Service, Task, TaskState, UpdateConfig, UpdateOrder, UpdateState,
        UpdateStatus,
    },
};

use super::{
    Decision, Step,
    decide::{Context, displaced, is_done},
    slot::Slot,
};
use crate::{
    hash::spec_hash,
    marks::MANUAL_ROLLBACK,
    tasks::{self, Verdict, is_lost, later, new_task, restarts, verdict},
};

/// A slot's newest task, compared with the service's definition.
enum Newest<'a> {
    Nothing,
    UpToDate(&'a Task),
    Outdated(&'a Task),
}

/// Decides about all slots of a service that runs or is being created.
pub(crate) fn run(context: &mut Context<'_>, service: &Service, slots: Vec<Slot>) {
    let tables = context.tables;
    let mut outdated = Vec::new();
    let mut busy = 0_u32;
    let mut monitored = false;
    let config = config(service);
    for slot in &slots {
        let is_gone = |task: &&Arc<Task>| is_lost(tables, task) && !is_done(service, task);
        for lost in slot.tasks.iter().filter(|task| task.desired <= TaskState::Running).filter(is_gone) {
            context.decision.desire(lost, TaskState::Shutdown, "its node is down");
        }
        if !slot.wanted {
            for task in slot.tasks.iter().filter(|task| task.desired != TaskState::Remove) {
                context.decision.desire(task, TaskState::Remove, "the service was scaled down");
            }
            continue;
        }
        match newest(context, service, slot) {
            Newest::Nothing => {
                if slot.leaving(tables).is_none() {
                    create(context, service, slot, None, cause_of_emptiness(slot));
                }
                // The slot serves nothing until the new task runs, so the next slot waits.
                busy += 1;
            }
            Newest::UpToDate(task) => {
                settle_overlap(context, service, slot, task);
                if !is_done(service, task)
                    && let Some(cause) = displaced(tables, service, task)
                {
                    context.decision.desire(task, TaskState::Shutdown, cause);
                    create(context, service, slot, None, cause);
                    busy += 1;
                    continue;
                }
                monitored |= is_monitored(&mut context.decision, service, &config, task, context.now);
                if is_settling(&config, task, context.now) {
                    busy += 1;
                    wake_when_settled(&mut context.decision, &config, task);
                }
                ended(context, service, slot, task);
            }
            Newest::Outdated(task) => outdated.push((slot, task.clone())),
        }
    }
    if let Some(failure) = failure(service, &slots, &config) {
        react(context, service, &config, failure);
        return;
    }
    let paused = service
        .update
        .as_ref()
        .is_some_and(|update| matches!(update.state, UpdateState::Paused | UpdateState::RollbackPaused));
    if paused {
        return;
    }
    let room = if config.parallelism == 0 { u32::MAX } else { config.parallelism.saturating_sub(busy) };
    for (slot, task) in outdated.iter().take(room as usize) {
        replace(context, service, slot, task, &config);
    }
    note_progress(context, service, !outdated.is_empty(), busy > 0 || monitored);
}

fn config(service: &Service) -> UpdateConfig {
    let rolling_back = service.update.as_ref().is_some_and(|update| update.state == UpdateState::RollbackStarted);
    let chosen = if rolling_back { service.spec.rollback.as_ref() } else { service.spec.update.as_ref() };
    // Without `update_config`, all tasks are replaced together, as Compose does.
    chosen.cloned().unwrap_or(UpdateConfig {
        parallelism: 0,
        monitor: std::time::Duration::ZERO,
        ..UpdateConfig::default()
    })
}

fn newest<'a>(context: &Context<'_>, service: &Service, slot: &'a Slot) -> Newest<'a> {
    let tables = context.tables;
    let live: Vec<&Task> = slot.live(tables, service).map(|task| &**task).collect();
    let is_current = |task: &&&Task| task.spec_hash == service.spec_hash;
    // After a rollback, the service again asks for the task that ran before its successor failed.
    let serving = live.iter().rev().filter(|task| !task.status.state.is_final()).find(is_current);
    match serving.or(live.last()) {
        None => Newest::Nothing,
        Some(task) if task.spec_hash == service.spec_hash => Newest::UpToDate(task),
        Some(task) => Newest::Outdated(task),
    }
}

fn cause_of_emptiness(slot: &Slot) -> &'static str {
    match slot.tasks.last() {
        None => "the slot has no task",
        Some(task) if task.desired == TaskState::Remove => "its predecessor was removed",
        Some(_) => "its predecessor was stopped",
    }
}

fn create(context: &mut Context<'_>, service: &Service, slot: &Slot, like: Option<&Task>, cause: &str) {
    let id = (context.new_id)();
    let mut task = new_task(service, slot.number, slot.node.clone(), id);
    if let Some(like) = like {
        task.restarts = like.restarts;
        task.start_after = like.start_after;
    }
    context.decision.steps.push(Step::Create { task: Box::new(task), cause: cause.to_owned() });
}

/// Decides about a task that has ended: it stays as it is, or the slot gets another one.
fn ended(context: &mut Context<'_>, service: &Service, slot: &Slot, task: &Task) {
    if service.spec.lifecycle == Lifecycle::Running
        && let Some(dependency) = tasks::updated_dependency(context.tables, service, task)
        && task.desired == TaskState::Running
    {
        // The successor is created once this task has stopped, and takes over its container.
        let cause = format!("{} was updated", tasks::short_name(dependency));
        context.decision.desire(task, TaskState::Shutdown, cause);
        return;
    }
    if !task.status.state.is_final() || service.spec.lifecycle != Lifecycle::Running {
        return;
    }
    if let Verdict::Restart { after, cause } = verdict(service, task) {
        context.decision.desire(task, TaskState::Shutdown, cause.clone());
        let window = service.spec.task.restart.as_ref().map(|policy| policy.window).unwrap_or_default();
        let mut like = task.clone();
        like.restarts = restarts(window, task) + 1;
        like.start_after = (!after.is_zero()).then(|| later(context.now, after));
        create(context, service, slot, Some(&like), &cause);
    }
}

/// With start-first, the old task is removed once the new one serves. After a rollback, the failed successor is
/// removed.
fn settle_overlap(context: &mut Context<'_>, service: &Service, slot: &Slot, current: &Task) {
    let is_other = |task: &&Arc<Task>| task.id != current.id && task.desired <= TaskState::Running;
    for other in slot.tasks.iter().filter(is_other) {
        if (other.meta.created, &other.id) > (current.meta.created, &current.id) {
            context.decision.desire(other, replaced(service, other), "the service was rolled back");
        } else if current.status.serves() {
            context.decision.desire(other, replaced(service, other), "its successor serves");
        }
    }
}

/// Returns the desired state of a task that was replaced. A compose service's container makes room for its successor;
/// any other service's stays as part of its history. So does one that failed, as someone will ask why.
fn replaced(service: &Service, task: &Task) -> TaskState {
    let failed =
        matches!(task.status.state, TaskState::Failed | TaskState::Rejected) || task.status.health == Health::Unhealthy;
    if service.spec.compose.is_some() && !failed { TaskState::Remove } else { TaskState::Shutdown }
}

fn replace(context: &mut Context<'_>, service: &Service, slot: &Slot, task: &Task, config: &UpdateConfig) {
    let cause = "the definition changed";
    if config.order == UpdateOrder::StartFirst && task.status.state == TaskState::Running {
        create(context, service, slot, None, cause);
    } else {
        context.decision.desire(task, replaced(service, task), cause);
        if task.node.is_none() {
            create(context, service, slot, None, cause);
        }
    }
}

/// Whether less than `time` has passed since then. A time in the future was written by a clock that was ahead, and
/// counts as long past.
fn is_within(since: Timestamp, time: Duration, now: Timestamp) -> bool {
    since <= now && now < later(since, time)
}

/// Whether an updated task still counts against the parallelism.
fn is_settling(config: &UpdateConfig, task: &Task, now: Timestamp) -> bool {
    if task.status.state.is_final() {
        return false;
    }
    task.status.state < TaskState::Running
        || task.status.is_coming_up()
        || is_within(serving_since(task), config.delay, now)
}

fn serving_since(task: &Task) -> Timestamp {
    task.status.running_since.unwrap_or(task.status.at)
}

fn wake_when_settled(decision: &mut Decision, config: &UpdateConfig, task: &Task) {
    if task.status.state == TaskState::Running && !config.delay.is_zero() {
        decision.wake_at(later(serving_since(task), config.delay));
    }
}

/// Whether an updated task has not run long enough for the update to be called complete.
fn is_monitored(
    decision: &mut Decision,
    service: &Service,
    config: &UpdateConfig,
    task: &Task,
    now: Timestamp,
) -> bool {
    let updating = |update: &UpdateStatus| {
        matches!(update.state, UpdateState::Updating | UpdateState::RollbackStarted)
            && task.meta.created >= update.started
    };
    if config.monitor.is_zero() || !service.update.as_ref().is_some_and(updating) {
        return false;
    }
    let Some(since) = task.status.running_since.filter(|_| task.status.state == TaskState::Running) else {
        return false;
    };
    let within = is_within(since, config.monitor, now);
    if within {
        decision.wake_at(later(since, config.monitor));
    }
    within
}

/// Returns the first failure if more updated tasks have failed than the configuration tolerates.
fn failure(service: &Service, slots: &[Slot], config: &UpdateConfig) -> Option<String> {
    let update = service.update.as_ref()?;
    if !matches!(update.state, UpdateState::Updating | UpdateState::RollbackStarted) {
        return None;
    }
    let wanted = slots.iter().filter(|slot| slot.wanted).count().max(1);
    let failed: Vec<_> = slots
        .iter()
        .flat_map(|slot| &slot.tasks)
        .filter(|task| task.spec_hash == service.spec_hash && task.meta.created >= update.started)
        .filter(|task| match task.status.state {
            TaskState::Failed | TaskState::Rejected => {
                let served = task.status.running_since;
                config.monitor.is_zero() || served.is_none_or(|since| task.status.at <= later(since, config.monitor))
            }
            // It never became healthy, and nothing replaces it.
            TaskState::Running => task.status.health == Health::Unhealthy && task.status.running_since.is_none(),
            _ => false,
        })
        .collect();
    let ratio = failed.len() as f32 / wanted as f32;
    (ratio > config.max_failure_ratio).then(|| {
        let why = failed.first().and_then(|task| task.status.error.clone()).unwrap_or_else(|| "it failed".into());
        format!("{} of {wanted} updated tasks failed: {why}", failed.len())
    })
}

fn react(context: &mut Context<'_>, service: &Service, config: &UpdateConfig, failure: String) {
    // Without `update_config`, `up` reports the failure itself, and nothing is held back.
    if service.spec.update.is_none() || config.failure_action == FailureAction::Continue {
        note_progress(context, service, false, false);
        return;
    }
    let mut changed = service.clone();
    let rolling_back = service.update.as_ref().is_some_and(|update| update.state == UpdateState::RollbackStarted);
    match (config.failure_action, service.previous.clone(), rolling_back) {
        (FailureAction::Rollback, Some(previous), false) => {
            changed.spec_hash = spec_hash(&previous);
            changed.spec = *previous;
            changed.previous = None;
            changed.update = Some(UpdateStatus {
                state: UpdateState::RollbackStarted,
                started: context.now,
                completed: None,
                message: failure.clone(),
            });
        }
        _ => {
            if let Some(update) = &mut changed.update {
                update.state = if rolling_back { UpdateState::RollbackPaused } else { UpdateState::Paused };
                update.message.clone_from(&failure);
            }
        }
    }
    context.decision.steps.push(Step::Service { service: Box::new(changed), cause: failure });
}

/// Records that an update or a rollback is complete, once no slot is outdated or busy.
fn note_progress(context: &mut Context<'_>, service: &Service, outdated: bool, busy: bool) {
    let Some(update) = &service.update else { return };
    let done = match update.state {
        UpdateState::Updating => UpdateState::Completed,
        UpdateState::RollbackStarted => UpdateState::RollbackCompleted,
        _ => return,
    };
    let creating = context.decision.steps.iter().any(|step| matches!(step, Step::Create { .. }));
    if outdated || busy || creating {
        return;
    }
    let mut changed = service.clone();
    changed.update = Some(UpdateStatus {
        state: done,
        started: update.started,
        completed: Some(context.now),
        message: match done {
            UpdateState::RollbackCompleted => match update.message.as_str() {
                MANUAL_ROLLBACK => "rollback completed".into(),
                why => format!("rollback completed: {why}"),
            },
            _ => "update completed".into(),
        },
    });
    context.decision.steps.push(Step::Service { service: Box::new(changed), cause: "the update is complete".into() });
}
