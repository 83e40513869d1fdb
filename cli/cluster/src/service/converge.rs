//! Waits until a service has converged, and shows its progress.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use hoist_cli_base::{
    CommandResult, Context, Exit,
    failure::Failure,
    follow::while_leader_exists,
    progress::{Mode, ProgressBoard, ProgressStatus},
};
use hoist_docker::dto::{service as dto, task::Task};
use serde_json::json;

use super::{lost, ls, single_filter};

/// The time between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait for an exited task to be replaced before treating the exit as final.
const REPLACEMENT_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// How long a task may wait for a node that is down, whose daemon may only be restarting.
const DOWN_NODE_GRACE_PERIOD: Duration = Duration::from_secs(15);
/// How long tasks are monitored if the service does not set a time.
const DEFAULT_MONITOR_PERIOD: Duration = Duration::from_secs(5);

/// The result of one check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ConvergenceStatus {
    /// The newest task of each slot, by name: its state, and whether that is the desired state.
    places: BTreeMap<String, (String, bool)>,
    wanted: usize,
    there: usize,
    /// The number of running tasks with an older definition.
    old: usize,
    /// Why a task has exited and will not be replaced.
    dead: Option<String>,
    /// Why the service cannot converge until a node returns.
    blocked: Option<String>,
}

/// Waits until all tasks have been running for the service's monitoring time, or have completed.
///
/// # Errors
/// Returns an error if the update was paused or rolled back, if a task exited and is not replaced, or if a node
/// that is down or the lack of a leader holds it up.
#[hoist_toolbox::boxed(local)]
pub async fn wait(cx: &Context, id: &str, quiet: bool) -> CommandResult {
    while_leader_exists(cx, poll(cx, id, quiet)).await
}

async fn poll(cx: &Context, id: &str, quiet: bool) -> CommandResult {
    let mut board = ProgressBoard::new(cx.printer, if quiet { Mode::Quiet } else { Mode::Auto }, "Converging");
    let rolling_back = |service: &dto::Service| state(service).starts_with("rollback");
    let mut asked_back = None;
    let mut blocked_since = None::<Instant>;
    let (mut steady_since, mut dead_since) = (None::<Instant>, None::<Instant>);
    loop {
        let Some(service) = ls::list(cx, Some(single_filter("id", id))).await?.into_iter().next() else {
            board.finish();
            return Err(Failure::new("the service was removed while waiting for it"));
        };
        let asked_back = *asked_back.get_or_insert_with(|| rolling_back(&service));
        let job = service.spec.mode.replicated_job.is_some() || service.spec.mode.global_job.is_some();
        let look = look(cx, &service, job).await?;
        show(&mut board, &look);
        let message = service.update_status.as_ref().map(|update| update.message.clone()).unwrap_or_default();
        let name = &service.spec.name;
        blocked_since = look.blocked.as_ref().map(|_| blocked_since.unwrap_or_else(Instant::now));
        let ended = match state(&service) {
            "paused" => Some(format!("the update of {name} is paused: {message}")),
            "rollback_paused" => Some(format!("the rollback of {name} is paused: {message}")),
            "rollback_completed" if !asked_back => {
                let failure = hoist_proto::spec::UpdateStatus::failure_in_rollback_message(&message);
                let why = failure.map(|failure| format!(": {failure}")).unwrap_or_default();
                Some(format!("the update of {name} failed and was rolled back{why}"))
            }
            _ if blocked_since.is_some_and(|since| since.elapsed() >= DOWN_NODE_GRACE_PERIOD) => look.blocked.clone(),
            _ => None,
        };
        if let Some(why) = ended {
            board.finish();
            return Err(Failure::new(why)
                .hint(format!("see hoist service ps --no-trunc {name}, and hoist service logs --all {name}")));
        }
        let updating = matches!(state(&service), "updating" | "rollback_started");
        let steady = look.there >= look.wanted && look.old == 0 && look.blocked.is_none() && !updating;
        let monitor = service.spec.update_config.as_ref().map(|config| config.monitor).filter(|monitor| *monitor > 0);
        let monitor = monitor.map_or(DEFAULT_MONITOR_PERIOD, |nanos| Duration::from_nanos(nanos.unsigned_abs()));
        if !steady {
            steady_since = None;
        } else if job || steady_since.get_or_insert_with(Instant::now).elapsed() >= monitor {
            board.finish();
            if !quiet {
                cx.printer.say(match job {
                    true => format!("job complete: {name}"),
                    false => format!("verify: Service {name} converged"),
                });
            }
            return Ok(Exit::OK);
        }
        match &look.dead {
            Some(why)
                if !updating && dead_since.get_or_insert_with(Instant::now).elapsed() >= REPLACEMENT_GRACE_PERIOD =>
            {
                board.finish();
                return Err(Failure::new(why.clone()).hint(format!("see hoist service ps --no-trunc {name}")));
            }
            Some(_) => {}
            None => dead_since = None,
        }
        board.tick();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn state(service: &dto::Service) -> &str {
    service.update_status.as_ref().map_or("", |update| &update.state)
}

async fn look(cx: &Context, service: &dto::Service, job: bool) -> Result<ConvergenceStatus, Failure> {
    let tasks = |filter: serde_json::Value| cx.client.get("/tasks").query("filters", filter.to_string());
    let all: Vec<Task> = tasks(json!({ "service": [service.id] })).answer().await?;
    let current: Vec<Task> = tasks(json!({ "service": [service.id], "_up-to-date": ["true"] })).answer().await?;
    let current: BTreeSet<String> = current.into_iter().map(|task| task.id).collect();
    Ok(judge(service, &all, &current, job))
}

fn judge(service: &dto::Service, all: &[Task], current: &BTreeSet<String>, job: bool) -> ConvergenceStatus {
    let wanted_now =
        |task: &&Task| matches!(task.desired_state.as_str(), "ready" | "accepted" | "running" | "complete");
    let status = service.service_status.clone().unwrap_or_default();
    let mut look = ConvergenceStatus::default();
    let mut newest: BTreeMap<(u32, &str), &Task> = BTreeMap::new();
    // A task on a node that is down has been replaced, or does not count.
    for task in
        all.iter().filter(|task| current.contains(&task.id) && task.status.state != "orphaned").filter(wanted_now)
    {
        let place = newest.entry((task.slot, if task.slot == 0 { &task.node_id } else { "" })).or_insert(task);
        if task.created_at > place.created_at {
            *place = task;
        }
    }
    look.wanted = match &service.spec.mode {
        dto::ServiceModeConfig { replicated: Some(replicated), .. } => replicated.replicas.unwrap_or(1) as usize,
        dto::ServiceModeConfig { replicated_job: Some(job), .. } => job.total_completions.unwrap_or(1) as usize,
        dto::ServiceModeConfig { global: Some(_), .. } => (status.desired_tasks as usize).max(1),
        _ => (status.desired_tasks + status.completed_tasks).max(1) as usize,
    };
    look.old = all
        .iter()
        .filter(|task| !current.contains(&task.id) && task.status.state == "running")
        .filter(|_| !job)
        .count();
    look.blocked = lost::obstacle(&service.spec.name, all, look.wanted);
    for ((slot, node), task) in newest {
        let name = if slot == 0 { node.chars().take(12).collect() } else { slot.to_string() };
        let state = task.status.state.as_str();
        let there = if job { state == "complete" } else { state == "running" };
        look.there += usize::from(there);
        let said = match task.status.err.as_str() {
            "" => state.to_owned(),
            err => format!("{state}: {err}"),
        };
        if matches!(state, "failed" | "rejected" | "shutdown") || (state == "complete" && !job) {
            let name = format!("{}.{name}", service.spec.name);
            look.dead = Some(format!("{name} has exited and will not be restarted: {said}"));
        }
        look.places.insert(format!("{}.{name}", service.spec.name), (said, there));
    }
    look
}

fn show(board: &mut ProgressBoard, look: &ConvergenceStatus) {
    let done = look.there.min(look.wanted);
    let step = if done == look.wanted { ProgressStatus::Done } else { ProgressStatus::Working };
    board.set("", "overall progress", &format!("{done} out of {} tasks", look.wanted), step, None);
    // With many tasks, the overall progress is enough.
    if look.places.len() <= 20 {
        for (name, (said, there)) in &look.places {
            board.set(name, name, said, if *there { ProgressStatus::Done } else { ProgressStatus::Working }, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(id: &str, slot: u32, state: &str, desired: &str) -> Task {
        let mut task = Task { id: id.into(), slot, desired_state: desired.into(), ..Task::default() };
        task.status.state = state.into();
        task
    }

    #[test]
    fn convergence_check_detects_outdated_and_failed_tasks() {
        let mut service = dto::Service::default();
        service.spec.name = "web".into();
        service.spec.mode.replicated = Some(dto::ReplicatedMode { replicas: Some(2) });
        let all = [
            task("a", 1, "running", "running"),
            task("b", 2, "running", "running"),
            task("c", 2, "shutdown", "shutdown"),
        ];
        let ids = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect::<BTreeSet<_>>();
        let look = judge(&service, &all, &ids(&["a", "b"]), false);
        assert_eq!((look.wanted, look.there, look.old, look.dead), (2, 2, 0, None));
        let look = judge(&service, &all, &ids(&["a"]), false);
        assert_eq!((look.there, look.old), (1, 1));
        let all = [task("a", 1, "running", "running"), task("b", 2, "failed", "running")];
        let look = judge(&service, &all, &ids(&["a", "b"]), false);
        assert!(look.dead.unwrap().starts_with("web.2 has exited"));
    }
}
