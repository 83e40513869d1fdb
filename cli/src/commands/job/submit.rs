//! `hoist job submit` and `hoist job run`

use hoist_proto::spec::SubmittedJob;

use super::{
    attend::AttendedJob,
    copy::{self, FetchPath},
    flags::{ResolvedJobFlags, resolve},
    forward::{self, PortForward},
    signals::JobSignals,
    streams::JobStreams,
};
use crate::{
    CommandResult, Context, Exit,
    args::job::{JobRunArgs, SubmitArgs},
    credentials,
    failure::Failure,
    stream::terminal,
};

/// Submits a job and prints its number.
pub async fn submit(cx: &Context, args: SubmitArgs) -> CommandResult {
    let resolved = resolve(cx, args.submit).await?;
    let job = resolved.flags.job.clone();
    let request = resolved.request(cx).await?;
    if let Some(schedule) = &job.cron {
        return super::cron::add(cx, schedule, &job, request).await;
    }
    let submitted = send(cx, &request).await?;
    cx.printer.line(submitted.number.to_string())?;
    Ok(Exit::OK)
}

/// Sends a request to the queue.
pub async fn send(cx: &Context, request: &hoist_proto::spec::JobRequest) -> Result<SubmittedJob, Failure> {
    let auth = credentials::header_for(cx, &request.spec.container.image)?;
    let asked = cx.client.post("/hoist/v1/jobs").header_opt("x-registry-auth", auth).json(request)?;
    let answer = asked.read::<SubmittedJob>().await;
    answer.map_err(|error| Failure::from(error).code(Failure::USAGE))
}

/// Submits a job, shows its output and exits with its exit code. A signal that ends the command cancels the job.
pub async fn run(cx: &Context, args: JobRunArgs) -> CommandResult {
    let resolved = resolve(cx, args.submit).await?;
    follow_new(cx, resolved, None).await
}

/// Submits and follows a job whose flags are already resolved. Without `streams`, the flags decide.
pub async fn follow_new(cx: &Context, mut resolved: ResolvedJobFlags, streams: Option<JobStreams>) -> CommandResult {
    let flags = &mut resolved.flags;
    for (given, flag) in [(flags.job.array.is_some(), "--array"), (flags.job.cron.is_some(), "--cron")] {
        if given {
            return Err(Failure::usage(format!(
                "{flag} is not supported by job run, which follows a single job; use job submit"
            )));
        }
    }
    // Published ports are forwarded to this machine, wherever the job runs.
    let forwards = flags.network.publish.iter().map(|port| PortForward::parse(port)).collect::<Result<Vec<_>, _>>()?;
    flags.network.publish.clear();
    let fetched = flags.job.fetch.drain(..).map(|path| FetchPath::parse(&path)).collect::<Result<Vec<_>, _>>()?;

    let request = resolved.request(cx).await?;
    let container = &request.spec.container;
    let (tty, stdin) = (container.tty, container.open_stdin);
    terminal::check(tty, stdin)?;
    // The first container of a Slurm script has the output of all its steps.
    let several = request.spec.tasks > 1 && request.spec.batch.as_ref().is_none_or(|batch| batch.tasks == 0);
    if several && (tty || stdin) {
        return Err(Failure::usage("-i and -t cannot be used for a job with several tasks")
            .hint("once the job runs, attach to one task with: hoist job attach --rank N JOB"));
    }
    let listeners = forward::listen(cx, &forwards).await?;
    let streams = streams.unwrap_or(match (tty || stdin, several) {
        (true, _) => JobStreams::Attached { has_input: stdin },
        (false, true) => JobStreams::LogsOfAllTasks,
        (false, false) => JobStreams::Log,
    });

    let signals = JobSignals::catch()?;
    let number = send(cx, &request).await?.number;

    // Reconnecting must not start a daemon that somebody has just stopped.
    let cx = &Context { client: cx.client.without_autostart(), ..cx.clone() };
    let job = AttendedJob::new(cx, number.to_string(), streams);
    let exit = Box::pin(job.run(signals, |container| forward::serve(cx, listeners, container))).await?;

    Box::pin(copy::fetch_all(cx, &number.to_string(), &fetched, exit)).await
}
