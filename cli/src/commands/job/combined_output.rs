//! Follows the output of all tasks of a job, with the task's rank in front of each line.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use hoist_cli_base::follow::{LogRange, LogReader, LogRequest};
use hoist_docker::log_position::LogPosition;
use hoist_proto::spec::Task;
use tokio::{sync::mpsc, task::JoinSet};

use super::{
    follow::{START_POLL_INTERVAL, tasks},
    retry::RetryPeriod,
};
use crate::{Context, commands::compose::LineSplitter, failure::Failure};

/// How far logs have been shown, by container.
pub type LogPositions = BTreeMap<String, LogPosition>;

/// Options for the output.
#[derive(Debug, Clone)]
pub struct TaskLogOptions {
    pub tail: String,
    pub timestamps: bool,
    /// How long to try to open a log, while the others are shown. A log that is open reconnects by itself.
    pub open_timeout: Duration,
}

/// A job lists only the tasks of its latest attempt, which can change at any time.
pub enum FollowedAttempt {
    Any,
    /// The attempt that has this container.
    With(String),
}

impl FollowedAttempt {
    fn owns(&self, tasks: &[Task]) -> bool {
        match self {
            Self::Any => true,
            Self::With(container) => tasks.iter().any(|task| task.status.container_id.as_ref() == Some(container)),
        }
    }
}

/// A line, and whether it was written to standard error.
struct TaskLogLine {
    log: Arc<TaskLog>,
    line: Vec<u8>,
    err: bool,
    /// The log's position after this line.
    position: Option<LogPosition>,
}

struct TaskLog {
    container: String,
    label: String,
}

/// Follows all tasks until they have exited, including tasks that start later. After a failure, another call with the
/// same `positions` continues with the next line of each log. What is gone for good is reported after the other logs.
pub async fn follow_all(
    cx: &Context,
    job: &str,
    attempt: &FollowedAttempt,
    options: &TaskLogOptions,
    positions: &mut LogPositions,
) -> Result<(), Failure> {
    let (to, mut from) = mpsc::channel::<TaskLogLine>(256);
    let mut readers: JoinSet<Result<(), Failure>> = JoinSet::new();
    let mut labels: BTreeMap<String, String> = BTreeMap::new();
    let mut complete = false;
    let mut loss: Option<Failure> = None;
    loop {
        if !complete {
            let mut tasks = tasks(cx, job).await?;
            if !attempt.owns(&tasks) {
                loss = Some(Failure { status: Some(404), ..Failure::new("it has gone back into the queue") });
                tasks.clear();
            }

            for task in &tasks {
                let Some(container) = task.status.followable_container().map(str::to_owned) else { continue };
                if !labels.contains_key(&container) {
                    let label = label(task, &tasks);
                    labels.insert(container.clone(), label.clone());

                    let after = positions.get(&container).copied();
                    let log = Arc::new(TaskLog { container, label });
                    readers.spawn(read(cx.clone(), log, after, options.clone(), to.clone()));
                }
            }
            complete =
                tasks.iter().all(|task| task.status.followable_container().is_some() || task.status.state.is_final());
        }
        let width = labels.values().map(String::len).max().unwrap_or(0);
        if complete && readers.is_empty() {
            while let Ok(said) = from.try_recv() {
                show(cx, &said, width, positions)?;
            }
            return loss.map_or(Ok(()), Err);
        }
        tokio::select! {
            biased;
            Some(said) = from.recv() => show(cx, &said, width, positions)?,
            Some(done) = readers.join_next() => match done.map_err(|error| Failure::from_error(&error))? {
                Err(failure) if failure.is_not_found() => loss = Some(failure),
                read => read?,
            },
            () = tokio::time::sleep(START_POLL_INTERVAL), if !complete => {}
        }
    }
}

/// Returns a task's rank, with the job's number if several jobs are followed.
pub fn label(task: &Task, all: &[Task]) -> String {
    let number =
        |task: &Task| task.spec.container.labels.get(hoist_proto::label::JOB_NUMBER).cloned().unwrap_or_default();
    let rank = task.slot.saturating_sub(1);
    let own = all.iter().filter(|other| other.service == task.service).count();
    match (own == all.len(), own) {
        (true, _) => rank.to_string(),
        (false, 1) => number(task),
        (false, _) => format!("{}.{rank}", number(task)),
    }
}

fn show(cx: &Context, said: &TaskLogLine, width: usize, positions: &mut LogPositions) -> Result<(), Failure> {
    positions.extend(said.position.map(|position| (said.log.container.clone(), position)));

    let mut out = format!("{:>width$}: ", said.log.label).into_bytes();
    out.extend_from_slice(&said.line);
    out.push(b'\n');
    if said.err { cx.printer.raw_err(&out) } else { cx.printer.raw(&out) }
}

async fn read(
    cx: Context,
    log: Arc<TaskLog>,
    after: Option<LogPosition>,
    options: TaskLogOptions,
    to: mpsc::Sender<TaskLogLine>,
) -> Result<(), Failure> {
    let tail = Some(options.tail.clone());
    let range = LogRange { follow: true, timestamps: options.timestamps, tail, ..LogRange::default() };
    let request =
        LogRequest { after, ..LogRequest::of_container(&log.container, &format!("task {}", log.label), range) };
    let mut reader = RetryPeriod::begin(options.open_timeout).repeat(|| LogReader::open(&cx, request.clone())).await?;

    // Standard output and standard error can each have an incomplete line.
    let mut unfinished = [LineSplitter::default(), LineSplitter::default()];
    while let Some(piece) = reader.next().await? {
        for line in unfinished[usize::from(piece.is_stderr)].push(&piece.bytes) {
            // Sending fails only if the receiver was dropped, in which case this task ends too.
            let _ = to
                .send(TaskLogLine { log: log.clone(), line, err: piece.is_stderr, position: reader.position() })
                .await;
        }
    }
    for (err, lines) in [false, true].into_iter().zip(&mut unfinished) {
        if let Some(line) = lines.finish() {
            let _ = to.send(TaskLogLine { log: log.clone(), line, err, position: reader.position() }).await;
        }
    }
    Ok(())
}
