//! The problems and events of services: failing tasks, failed updates and newer images.

use std::{collections::HashMap, sync::Arc};

use hoist_proto::{
    clock::Timestamp,
    label,
    spec::{
        Automation, HealthState, Notice, SeenImageState, Service, ServiceLifecycle, Task, TaskState, Topic, UpdateState,
    },
};
use hoist_store::Tables;
use jiff::SignedDuration;

use super::Findings;

/// How long a task has to run after a failure before it has recovered.
const RECOVERY_TIME: SignedDuration = SignedDuration::from_secs(10);
/// Longer than the recovery, so that a single restart is not announced.
const FAILURE_DELAY: SignedDuration = SignedDuration::from_secs(15);
/// A task is in a crash loop if it has failed this often, with at most this mean time between failures.
const CRASH_LOOP_FAILURES: i32 = 3;
const CRASH_LOOP_PERIOD: SignedDuration = SignedDuration::from_mins(5);
/// How long a task may wait for a node or for its dependencies.
const WAITING_TIME: SignedDuration = SignedDuration::from_mins(1);

pub(super) fn find(tables: &Tables, automation: &Automation, now: Timestamp, findings: &mut Findings) {
    let is_watched = |service: &&Arc<Service>| {
        service.spec.lifecycle == ServiceLifecycle::Running && !service.spec.labels.contains_key(label::JOB)
    };
    for service in tables.services().iter().filter(is_watched) {
        let name = &service.spec.name;
        let notice = |topic, state: &str, detail: String, since| Notice {
            topic,
            subject: format!("service {name}"),
            state: state.to_owned(),
            detail,
            since,
        };
        if let Some((state, detail)) = trouble(tables, service, now) {
            let problem = (notice(Topic::Failed, state, detail, now), FAILURE_DELAY);
            findings.problems.insert(format!("service/{name}"), problem);
        }
        if let Some(error) = automation.follow_errors.get(&service.id).filter(|_| service.spec.follow.is_some()) {
            let image = &service.spec.task.container.image;
            let detail =
                format!("{image}: {error}; if the registry's login has expired, run \"hoist login\" and \"hoist up\"");
            let problem = (notice(Topic::Update, "cannot follow its image", detail, now), SignedDuration::ZERO);
            findings.problems.insert(format!("follow/{name}"), problem);
        }
        let update = service.update.as_ref();
        match update.map(|update| (update.state, update.completed, update.message.clone())) {
            Some((UpdateState::Paused | UpdateState::RollbackPaused, _, why)) => {
                let problem = (notice(Topic::Update, "has a failed update", why, now), SignedDuration::ZERO);
                findings.problems.insert(format!("update/{name}"), problem);
            }
            Some((UpdateState::RollbackCompleted, Some(at), why)) => {
                let event = notice(Topic::Update, "was rolled back", why, at);
                findings.events.insert(format!("rollback/{name}/{at}"), (event, None));
            }
            _ => {}
        }
        for image in automation.images.get(name).into_iter().flatten() {
            let completed = update.filter(|update| update.state == UpdateState::Completed);
            let event = match image.state {
                SeenImageState::Announced(at) => Some(("has a newer image", at)),
                SeenImageState::Applied(at) => completed
                    .filter(|update| update.started == at)
                    .and_then(|update| Some(("was updated", update.completed?))),
                SeenImageState::Waiting | SeenImageState::Running => None,
            };
            if let Some((state, at)) = event {
                let event = notice(Topic::Update, state, format!("{} ({})", image.name, image.digest), at);
                findings.events.insert(format!("image/{name}/{at}"), (event, None));
            }
        }
    }
}

/// Describes the first of a service's tasks that is not well.
fn trouble(tables: &Tables, service: &Service, now: Timestamp) -> Option<(&'static str, String)> {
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
    tables.tasks_of(&service.id).filter(newest).find_map(|task| {
        let is_predecessor = |old: &&Task| old.spec_hash == task.spec_hash && (task.slot > 0 || old.node == task.node);
        let failed: Vec<&Task> =
            replaced.get(&task.slot).into_iter().flatten().copied().filter(is_predecessor).collect();
        task_trouble(task, &failed, now)
    })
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
    // A container that crashes every minute has not recovered after ten seconds.
    let period = (failures >= CRASH_LOOP_FAILURES).then(|| now.duration_since(began) / failures);
    let recovery = period
        .filter(|period| *period < CRASH_LOOP_PERIOD)
        .map_or(RECOVERY_TIME, |period| (period * 2).max(RECOVERY_TIME));
    let has_recovered =
        status.state == TaskState::Complete || status.is_serving() && now.duration_since(status.at) >= recovery;
    if has_failed(task) && failures <= 1 {
        Some(("has failed", describe(task)))
    } else if status.state == TaskState::Running && !status.is_restarting() && status.health == HealthState::Unhealthy {
        Some(("is unhealthy", describe(task)))
    } else if failures > 0 && !has_recovered && status.state != TaskState::Shutdown {
        let restarts = || format!("{}: restarted {} times; {}", task.name, status.restart_count, status.message);
        Some(("keeps failing", last.map_or_else(restarts, |old| describe(old))))
    } else if status.state <= TaskState::Pending && now.duration_since(task.meta.created) > WAITING_TIME {
        Some(("cannot start", describe(task)))
    } else {
        None
    }
}
