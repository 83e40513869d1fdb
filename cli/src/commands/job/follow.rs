//! Shows the output of jobs, and attaches to them.

use std::time::Duration;

use hoist_proto::spec::{Job, JobStartProgress, Task};

use super::{
    combined_output::{FollowedAttempt, LogPositions, TaskLogOptions, follow_all, label},
    jobs_named, path,
};
use crate::{
    CommandResult, Context, Exit,
    args::{
        container::{AttachArgs, LogsArgs as ContainerLogs, TopArgs},
        job::{JobLogsArgs, JobTaskArgs},
    },
    commands::container,
    failure::Failure,
};

/// The interval for checking a job that has not started yet.
pub const START_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `hoist job logs`: shows the output of one task after the other, or of all at the same time with `--follow`.
pub async fn logs(cx: &Context, args: JobLogsArgs) -> CommandResult {
    let tasks = tasks(cx, &args.job).await?;
    let chosen: Vec<&Task> = match args.rank {
        Some(rank) => tasks.iter().filter(|task| task.slot == rank + 1).collect(),
        None => tasks.iter().collect(),
    };
    if chosen.is_empty() {
        let rank = args.rank.map(|rank| format!("task {rank} of ")).unwrap_or_default();
        return Err(Failure::new(format!("{rank}job {} has not started yet, so it has no output", args.job)));
    }
    if args.follow && chosen.len() > 1 {
        let tail = if args.tail.starts_with('-') { "all".to_owned() } else { args.tail };
        let options = TaskLogOptions { tail, timestamps: args.timestamps, open_timeout: Duration::ZERO };
        follow_all(cx, &args.job, &FollowedAttempt::Any, &options, &mut LogPositions::new()).await?;
        return Ok(Exit::OK);
    }

    let mut exit = Exit::OK;
    for task in &chosen {
        if chosen.len() > 1 {
            let several = tasks.iter().any(|other| other.service != task.service);
            cx.printer.say(format!("--- {} {} ---", if several { "job" } else { "task" }, label(task, &tasks)));
        }
        let Some(container) = task.status.followable_container().map(str::to_owned) else {
            cx.printer.say(format!("task {} has not started yet", task.slot.saturating_sub(1)));
            continue;
        };
        let logs = ContainerLogs {
            details: false,
            follow: args.follow,
            since: None,
            until: None,
            tail: args.tail.clone(),
            timestamps: args.timestamps,
            container,
        };
        match container::logs::run(cx, logs).await {
            // The other tasks may be on other nodes.
            Err(failure) if chosen.len() > 1 && failure.status.is_some() => {
                cx.printer.failure(&failure);
                exit = Exit(failure.code);
            }
            shown => _ = shown?,
        }
    }
    Ok(exit)
}

/// `hoist job attach`
pub async fn attach(cx: &Context, args: JobTaskArgs) -> CommandResult {
    let container = container(cx, &args).await?;
    let attach = AttachArgs { detach_keys: None, no_stdin: false, sig_proxy: true, logs: false, container };
    Box::pin(container::attach::run(cx, attach)).await
}

/// `hoist job top`
pub async fn top(cx: &Context, args: JobTaskArgs) -> CommandResult {
    let container = container(cx, &args).await?;
    container::top::run(cx, TopArgs { words: vec![container.into()] }).await
}

async fn container(cx: &Context, args: &JobTaskArgs) -> Result<String, Failure> {
    container_of(&tasks(cx, &args.job).await?, args.rank, &args.job)
}

pub fn container_of(tasks: &[Task], rank: u32, job: &str) -> Result<String, Failure> {
    let task = tasks.iter().find(|task| task.slot == rank.saturating_add(1));
    task.and_then(|task| task.status.container_id.clone())
        .ok_or_else(|| Failure::new(format!("task {rank} of job {job} is not running")))
}

pub async fn tasks(cx: &Context, job: &str) -> Result<Vec<Task>, Failure> {
    let tasks: Vec<Task> = cx.client.get(format!("{}/tasks", path(job))).read().await?;
    if tasks.is_empty() {
        jobs_named(cx, job).await?.iter().try_for_each(check_is_no_replica)?;
    }
    Ok(tasks)
}

/// Refuses the job of a replica, whose container belongs to its service.
fn check_is_no_replica(job: &Job) -> Result<(), Failure> {
    if job.spec.replica.is_none() {
        return Ok(());
    }

    Err(Failure::new(format!("job {} is the replica {} of a service", job.label(), job.spec.name))
        .hint("use the commands for services, such as \"hoist compose logs\" and \"hoist compose exec\""))
}

/// Waits for the job's start, and returns the container of its first task, unless it has ended without one.
pub async fn until_started(cx: &Context, job: &str) -> Result<Option<String>, Failure> {
    Ok(start_progress(cx, job).await?.container)
}

/// Waits until the job's first task has a container or the job has ended. Prints the reason for waiting when it
/// changes.
pub async fn start_progress(cx: &Context, job: &str) -> Result<JobStartProgress, Failure> {
    let mut told = String::new();
    loop {
        let asked = cx.client.get(format!("{}/start", path(job))).query("reason", &told);
        let started: JobStartProgress = asked.read().await?;
        if started.container.is_some() || started.state.is_final() {
            return Ok(started);
        }
        told = started.reason;
        cx.printer.say(format!("job {job} {told}"));
    }
}
