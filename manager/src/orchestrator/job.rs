//! Job-mode services: a number of completions, with a limit on how many run at once.

use hoist_proto::spec::{Service, Task, TaskState};

use super::{
    decide::{ReconcileContext, displaced},
    slot::{self, ServiceSlot},
    successor::{create, restart},
    update::note_progress,
};
use crate::tasks::is_unreachable;

/// Runs `total` slots until each has completed once, at most `concurrent` at a time (0 means all).
pub(crate) fn replicated(context: &mut ReconcileContext<'_>, service: &Service, concurrent: u32, total: u32) {
    let slots = slot::replicated(context.tables, service, total);
    run(context, service, slots, concurrent);
}

/// Runs one task to completion on each suitable node.
pub(crate) fn global(context: &mut ReconcileContext<'_>, service: &Service) {
    let slots = slot::global(context, service);
    run(context, service, slots, 0);
}

fn run(context: &mut ReconcileContext<'_>, service: &Service, slots: Vec<ServiceSlot>, concurrent: u32) {
    let tables = context.tables;
    // A task on a node that is down keeps its slot: it may be running, or may have completed.
    let live = |slot: &ServiceSlot| {
        let away = slot.tasks.iter().filter(|task| task.desired <= TaskState::Running && is_unreachable(tables, task));
        slot.live(tables, service).chain(away).cloned().collect::<Vec<_>>()
    };
    let running = slots
        .iter()
        .flat_map(live)
        .filter(|task| !task.status.state.is_final() && task.spec_hash == service.spec_hash)
        .count();
    let mut room = match concurrent {
        0 => usize::MAX,
        most => (most as usize).saturating_sub(running),
    };
    let is_current = |slot: &ServiceSlot| live(slot).last().is_some_and(|task| task.spec_hash == service.spec_hash);
    let outdated = slots.iter().any(|slot| slot.wanted && !slot.is_on_lost_node(tables) && !is_current(slot));
    for slot in slots {
        if !slot.wanted {
            remove_all(context, &slot.tasks, "the job needs fewer completions");
            continue;
        }
        if slot.is_on_lost_node(tables) {
            continue;
        }
        let Some(task) = live(&slot).pop() else {
            if room > 0 && slot.leaving(tables).is_none() {
                room -= 1;
                create(context, service, &slot, "the job's slot has not run yet");
            }
            continue;
        };
        if task.spec_hash != service.spec_hash {
            // A job whose definition changed starts over.
            remove_all(context, &slot.tasks, "the definition changed");
            continue;
        }
        if !task.status.state.is_final()
            && !is_unreachable(tables, &task)
            && let Some(cause) = displaced(tables, service, &task)
        {
            context.decision.set_desired_state(&task, TaskState::Shutdown, cause);
            create(context, service, &slot, cause);
            continue;
        }
        if task.status.state.is_final()
            && task.status.state != TaskState::Complete
            && room > 0
            && restart(context, service, &slot, &task)
        {
            room -= 1;
        }
    }
    note_progress(context, service, outdated);
}

fn remove_all(context: &mut ReconcileContext<'_>, tasks: &[std::sync::Arc<Task>], cause: &str) {
    for task in tasks.iter().filter(|task| task.desired != TaskState::Remove) {
        context.decision.set_desired_state(task, TaskState::Remove, cause);
    }
}
