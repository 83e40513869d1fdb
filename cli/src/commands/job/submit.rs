//! `hoist job submit` and `hoist job run`

use hoist_proto::spec::{Job, SubmittedJob};

use super::{
    change::job_exit_code,
    combined_output::{TaskLogOptions, follow_all},
    flags::{ResolvedJobFlags, resolve},
    follow, forward,
    forward::PortForward,
    path,
};
use crate::{
    CommandResult, Context, Exit,
    args::{
        container::{AttachArgs, LogsArgs},
        job::{JobRunArgs, SubmitArgs},
    },
    commands::container,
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

/// How long to wait for a job to finish after its container has exited.
const JOB_FINISH_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Returns the log options that follow a container's entire output until it exits.
fn all_of(container: String) -> LogsArgs {
    LogsArgs {
        details: false,
        follow: true,
        since: None,
        until: None,
        tail: "all".into(),
        timestamps: false,
        container,
    }
}

/// Submits a job, shows its output and exits with its exit code. An interrupt cancels the job.
pub async fn run(cx: &Context, args: JobRunArgs) -> CommandResult {
    let resolved = resolve(cx, args.submit).await?;
    follow_new(cx, resolved).await
}

/// Submits and follows a job whose flags are already resolved.
pub async fn follow_new(cx: &Context, mut resolved: ResolvedJobFlags) -> CommandResult {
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
    let listeners = forward::listen(&forwards).await?;
    let job = send(cx, &request).await?.number.to_string();
    let follow = async {
        let Some(container) = follow::until_started(cx, &job).await? else { return Ok(()) };
        let _serving = forward::serve(cx, listeners, &container)?;
        if tty || stdin {
            let to = container.clone();
            let attach = AttachArgs { detach_keys: None, no_stdin: !stdin, sig_proxy: true, logs: true, container: to };
            if let Err(failure) = Box::pin(container::attach::run(cx, attach)).await {
                // If the container has already exited, the job's completion will be reported soon, and only its output
                // remains to be shown.
                let path = format!("{}/wait", path(&job));
                let ended = tokio::time::timeout(JOB_FINISH_TIMEOUT, cx.client.post(path).read::<Vec<Job>>()).await;
                if !matches!(ended, Ok(Ok(_))) {
                    return Err(failure);
                }
                container::logs::run(cx, all_of(container)).await?;
            }
        } else if several {
            follow_all(cx, &job, &TaskLogOptions { tail: "all".into(), timestamps: false }).await?;
        } else {
            container::logs::run(cx, all_of(container)).await?;
        }
        Ok::<_, Failure>(())
    };
    tokio::select! {
        done = follow => done?,
        _ = tokio::signal::ctrl_c() => {
            cx.printer.say(format!("cancelling job {job}"));
            cx.client.post(format!("{}/cancel", path(&job))).done().await?;
        }
    }
    let jobs: Vec<Job> = cx.client.post(format!("{}/wait", path(&job))).read().await?;
    let Some(last) = jobs.first() else { return Ok(Exit::FAILED) };
    if !last.status.reason.is_empty() {
        cx.printer.say(format!("job {job} {}: {}", last.status.state, last.status.reason));
    }
    Ok(job_exit_code(last))
}
