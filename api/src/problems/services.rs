//! The problems of services: failing tasks, failed updates, and tags that cannot be followed.

use std::{collections::HashMap, sync::Arc};

use hoist_proto::{
    clock::Timestamp,
    label,
    spec::{HealthState, Service, ServiceLifecycle, Task, TaskState, TaskStatus, Topic, UpdateState},
};
use hoist_store::Tables;
use jiff::SignedDuration;

use super::Findings;

/// How long a task has to run after a failure before it has recovered.
const RECOVERY_TIME: SignedDuration = SignedDuration::from_secs(10);
/// Longer than the recovery, so that a single restart is not announced.
const FAILURE_DELAY_SECONDS: u64 = 15;
/// A task is in a crash loop if it has failed this often, with at most this mean time between failures.
const CRASH_LOOP_FAILURES: i32 = 3;
const CRASH_LOOP_PERIOD: SignedDuration = SignedDuration::from_mins(5);
/// How long a task may wait for a node or for its dependencies, and how much longer until channels are notified.
const WAITING_TIME: SignedDuration = SignedDuration::from_secs(15);
const WAITING_DELAY_SECONDS: u64 = 60;

const KEEPS_FAILING: &str = "keeps failing";
/// The state of a service whose task waits for a node or a dependency.
pub const CANNOT_START: &str = "cannot start";

struct Trouble {
    state: &'static str,
    detail: String,
    container: Option<String>,
}

/// Returns whether a service is meant to run, and belongs to no job.
pub fn is_watched(service: &Service) -> bool {
    service.spec.lifecycle == ServiceLifecycle::Running && !service.spec.labels.contains_key(label::JOB)
}

pub(super) fn find(tables: &Tables, now: Timestamp, findings: &mut Findings) {
    for service in tables.services().iter().filter(|service| is_watched(service)) {
        let name = &service.spec.name;
        let subject = format!("service {name}");
        let project = service.spec.compose.as_ref().map(|origin| origin.project.as_str());

        if let Some(Trouble { state, detail, container }) = trouble(tables, service, now) {
            findings
                .add(format!("service/{name}"), Topic::Failed, &subject, state)
                .because(detail)
                .in_project(project)
                .with_log_of(container.as_deref())
                .notify_after(if state == CANNOT_START { WAITING_DELAY_SECONDS } else { FAILURE_DELAY_SECONDS });
        }

        if let Some(other) = hoist_manager::unreachable_neighbour(tables, service) {
            let detail = format!(
                "{} runs on another node, and their network is a bridge; remove \"driver: bridge\" to let it span nodes",
                other.spec.name
            );
            findings
                .add(format!("bridge/{name}"), Topic::Failed, &subject, "cannot reach a service on its network")
                .because(detail)
                .in_project(project)
                .warning()
                .notify_after(WAITING_DELAY_SECONDS);
        }

        if let Some(why) = hoist_manager::why_queue_refuses(tables, &service.spec, now) {
            findings
                .add(
                    format!("queue/{name}"),
                    Topic::Failed,
                    &subject,
                    "cannot start new replicas under the queue's rules",
                )
                .because(format!("{why}; change its x-hoist-queue, or the rules"))
                .in_project(project)
                .warning()
                .notify_after(WAITING_DELAY_SECONDS);
        }

        let follow_error = tables.automation().and_then(|automation| automation.follow_errors.get(&service.id));
        if let Some(error) = follow_error.filter(|_| service.spec.follow.is_some()) {
            let image = &service.spec.task.container.image;
            let detail =
                format!("{image}: {error}; if the registry's login has expired, run \"hoist login\" and \"hoist up\"");
            findings
                .add(format!("follow/{name}"), Topic::Update, &subject, "cannot follow its image")
                .because(detail)
                .in_project(project)
                .warning();
        }

        if let Some(update) = &service.update
            && matches!(update.state, UpdateState::Paused | UpdateState::RollbackPaused)
        {
            findings
                .add(format!("update/{name}"), Topic::Update, &subject, "has a failed update")
                .because(&update.message)
                .in_project(project);
        }
    }
}

/// Describes the first of a service's tasks that is not well.
fn trouble(tables: &Tables, service: &Service, now: Timestamp) -> Option<Trouble> {
    let mut replaced: HashMap<u32, Vec<&Task>> = HashMap::new();
    for task in tables.tasks_of(&service.id).filter(|task| task.desired > TaskState::Running && has_failed(task)) {
        replaced.entry(task.slot).or_default().push(task);
    }
    let newest = |task: &&Arc<Task>| {
        // Without a restart policy, a task that has failed has no successor.
        task.desired <= TaskState::Running
            || task.desired != TaskState::Remove
                && has_failed(task)
                && tables
                    .tasks_of(&service.id)
                    .all(|other| other.slot != task.slot || other.meta.created <= task.meta.created)
    };
    tables.tasks_of(&service.id).filter(newest).filter(|task| !was_rolled_back(tables, service, task)).find_map(
        |task| {
            let is_predecessor =
                |old: &&Task| old.spec_hash == task.spec_hash && (task.slot > 0 || old.node == task.node);
            let failed: Vec<&Task> =
                replaced.get(&task.slot).into_iter().flatten().copied().filter(is_predecessor).collect();
            let (state, detail) = task_trouble(task, &failed, now)?;

            // A successor may look healthy while it starts.
            let last_failed = failed.iter().copied().max_by_key(|old| old.status.at).filter(|_| state == KEEPS_FAILING);
            Some(Trouble { state, detail, container: last_failed.unwrap_or(task).status.container_id.clone() })
        },
    )
}

/// A release that fails beside its predecessor leaves the newest task of a slot failed, while the older one runs on.
fn was_rolled_back(tables: &Tables, service: &Service, task: &Task) -> bool {
    let is_given_up = task.desired > TaskState::Running || task.spec_hash != service.spec_hash;
    let runs_instead = |other: &Arc<Task>| {
        let has_same_place = other.slot == task.slot && (task.slot > 0 || other.node == task.node);
        has_same_place && other.desired <= TaskState::Running && other.status.state == TaskState::Running
    };
    has_failed(task) && is_given_up && tables.tasks_of(&service.id).any(runs_instead)
}

/// Returns whether a task has outlasted the failures that its slot has had since `began`.
fn has_recovered(status: &TaskStatus, failures: i32, began: Timestamp, now: Timestamp) -> bool {
    // A restart in place changes neither the state nor its time.
    let up_since = status.running_since.unwrap_or(status.at);
    let good_time = status.served_before_restart.and_then(|time| SignedDuration::try_from(time).ok());
    let failing_time = up_since.duration_since(began).saturating_sub(good_time.unwrap_or_default());

    // A container that crashes every minute has not recovered after ten seconds.
    let period = (failures >= CRASH_LOOP_FAILURES).then(|| failing_time / failures);
    let recovery = period
        .filter(|period| *period < CRASH_LOOP_PERIOD)
        .map_or(RECOVERY_TIME, |period| (period * 2).max(RECOVERY_TIME));
    status.state == TaskState::Complete || status.is_serving() && now.duration_since(up_since) >= recovery
}

fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
}

/// `failed` has the earlier tasks of the same slot and definition that have failed.
fn task_trouble(task: &Task, failed: &[&Task], now: Timestamp) -> Option<(&'static str, String)> {
    let status = &task.status;
    let describe = |task: &Task| {
        format!("{}: {}", task.name, task.status.error.as_deref().unwrap_or(task.status.message.as_str()))
    };
    let last = failed
        .iter()
        .max_by_key(|old| old.status.at)
        .filter(|old| now.duration_since(old.status.at) < CRASH_LOOP_PERIOD);
    let failures =
        i32::try_from(status.restart_count).unwrap_or(i32::MAX).saturating_add(last.map_or(0, |_| failed.len() as i32));
    let began = failed.iter().map(|old| old.meta.created).chain([task.meta.created]).min()?;

    if has_failed(task) && failures <= 1 {
        Some(("has failed", describe(task)))
    } else if status.state == TaskState::Running && !status.is_restarting() && status.health == HealthState::Unhealthy {
        Some(("is unhealthy", describe(task)))
    } else if failures > 0 && !has_recovered(status, failures, began, now) && status.state != TaskState::Shutdown {
        let restarts = || format!("{}: restarted {} times; {}", task.name, status.restart_count, status.message);
        Some((KEEPS_FAILING, last.map_or_else(restarts, |old| describe(old))))
    } else if status.state <= TaskState::Pending && now.duration_since(task.meta.created) > WAITING_TIME {
        Some((CANNOT_START, describe(task)))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_container_that_restarts_in_place_recovers_only_by_outlasting_its_period() {
        let at = |second| Timestamp::from_second(second).unwrap();

        // The seconds until the first crash, and between the next two.
        for (good_time, period) in [(2, 2), (40, 40), (1_000_000, 40)] {
            let restarted = good_time + 2 * period;
            let status = TaskStatus {
                state: TaskState::Running,
                at: at(0),
                running_since: Some(at(restarted)),
                served_before_restart: Some(Duration::from_secs(good_time as u64)),
                ..TaskStatus::default()
            };

            assert!(!has_recovered(&status, 3, at(0), at(restarted + period)));
            assert!(has_recovered(&status, 3, at(0), at(restarted + 2 * period + 10)));
            assert!(has_recovered(&status, 1, at(0), at(restarted + 10)));
        }
    }
}
