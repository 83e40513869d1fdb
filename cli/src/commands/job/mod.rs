//! Commands for jobs and their queue.

mod attend;
mod batch;
mod change;
mod combined_output;
mod copy;
mod cron;
mod depend;
mod end_wait;
mod enter;
mod exported;
mod flags;
mod follow;
mod forward;
mod linked_dirs;
mod ls;
mod mail;
mod node_paths;
mod options;
mod output;
mod own_image;
pub(super) mod port_listener;
mod pyxis;
mod queue;
mod request;
mod request_variables;
mod results;
mod retry;
mod sbatch;
mod script;
mod send;
mod service;
mod shell;
mod show;
mod signal;
mod signals;
pub mod slurm;
mod start_time;
mod steps;
mod streams;
mod submit;
mod transfer;
mod usage;
mod values;

use hoist_proto::spec::Job;

pub(super) use flags::{partition_image, resolve};
pub(super) use ls::{describe_each, whole_seconds};
pub use queue::queue;
pub(super) use request::{given as container_of_flags, time_limit};
pub use usage::usage;

use hoist_docker::JOB_CONTAINER_HEADER;

use crate::{CommandResult, Context, args::job::JobCommand, client::path_segment, failure::Failure};

/// Returns the token of the job in which this command runs, if it does.
fn job_token() -> Option<String> {
    std::env::var("HOIST_JOB_TOKEN").ok()
}

/// Returns a job's path in the API.
fn path(name: &str) -> String {
    format!("/hoist/v1/jobs/{}", path_segment(name))
}

/// Runs a subcommand of `hoist job`.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: JobCommand) -> CommandResult {
    use JobCommand as C;
    // A worker forwards requests with this header to a manager, which knows where the job's container is.
    let cx = &Context { client: cx.client.clone().with_header(JOB_CONTAINER_HEADER), ..cx.clone() };
    match command {
        C::Run(args) => submit::run(cx, *args).await,
        C::Submit(args) => submit::submit(cx, *args).await,
        C::Ls(args) => ls::run(cx, args).await,
        C::Show(args) => show::run(cx, args).await,
        C::Logs(args) => follow::logs(cx, args).await,
        C::Attach(args) => follow::attach(cx, args).await,
        C::Exec(args) => enter::exec(cx, args).await,
        C::Cp(args) => copy::run(cx, args).await,
        C::Top(args) => follow::top(cx, args).await,
        C::Forward(args) => forward::run(cx, args).await,
        C::Cron { command } => cron::run(cx, command).await,
        C::Cancel(args) => change::run(cx, args, "cancel").await,
        C::Update(args) => change::update(cx, args).await,
        C::Hold(args) => change::run(cx, args, "hold").await,
        C::Release(args) => change::run(cx, args, "release").await,
        C::Requeue(args) => change::run(cx, args.action, if args.hold { "requeue-hold" } else { "requeue" }).await,
        C::Suspend(args) => change::run(cx, args, "suspend").await,
        C::Resume(args) => change::run(cx, args, "resume").await,
        C::Kill(args) => change::kill(cx, args).await,
        C::Wait(args) => change::wait(cx, args).await,
        C::Rm(args) => change::remove(cx, args).await,
    }
}

/// Returns the jobs with this number or name.
async fn jobs_named(cx: &Context, name: &str) -> Result<Vec<Job>, Failure> {
    Ok(cx.client.get(path(name)).read().await?)
}
