//! `hoist build`: sends the contexts, shows the progress and fetches the results.

mod bake;
pub mod builders;
mod context;
mod destination;
pub mod imagetools;
mod login;
mod options;
mod output;
mod parallel;
mod screen;
mod ssh_agent;
pub mod storage;
mod view;

use std::path::PathBuf;

use futures_util::{StreamExt, stream::FuturesUnordered};
use hoist_args::build::{BuildArgs, BuildProgressMode};
use hoist_build_base::BuildResult;
use hoist_cli_base::{CommandResult, Context, Exit, client::DaemonHost, failure::Failure};
use hoist_toolbox::json;

use options::CallMethod;

pub use bake::{bake_file_for as bake_file_of, run as bake};
pub use context::{ContextLocation, ignore_text};
pub use destination::OutputDestination;
pub use imagetools::run as imagetools;
pub use options::{agent, attestations, cache};
pub use parallel::{MultiBuildOptions, ScheduledBuild, build_all};
pub use storage::{du, prune};
pub use view::BuildView;

use hoist_docker::dto::build::{BuildLine, BuildRequestBody};

/// A build as requested on the command line or by Compose.
pub struct BuildJob {
    pub source: ContextLocation,
    /// The Dockerfile: a path, `-`, or the context's own if `None`.
    pub file: Option<String>,
    /// The Dockerfile's text, instead of a file.
    pub inline: Option<String>,
    /// Names and locations of additional contexts.
    pub contexts: Vec<(String, String)>,
    pub destinations: Vec<OutputDestination>,
    /// The request to the daemon; contexts, Dockerfile, outputs and credentials are filled in later.
    pub order: BuildRequestBody,
}

/// `hoist build`
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: BuildArgs) -> CommandResult {
    builders::activate(cx, &args.builder)?;

    let progress = if args.quiet { BuildProgressMode::Quiet } else { args.progress };
    let (call, json) = options::call(&args)?;
    let (quiet, check) = (args.quiet, call == CallMethod::Check);
    let (iidfile, metadata_file): (Option<PathBuf>, Option<PathBuf>) =
        (args.iidfile.clone(), args.metadata_file.clone());
    let mut job = options::job(args)?;
    (job.order.check, job.order.call) =
        (check, if let CallMethod::Ask(question) = call { Some(question) } else { None });
    let mut view = BuildView::new(cx.printer, progress);
    let Some(result) = run_build(cx, job, &mut view).await? else {
        if let Some(description) = view.call_result() {
            match json {
                true => cx.printer.line(&description.json)?,
                false => cx.printer.text(&description.text)?,
            }
            return Ok(if description.found { Exit::FAILED } else { Exit::OK });
        }
        return Ok(if check && view.has_warnings() { Exit::FAILED } else { Exit::OK });
    };
    if let Some(path) = iidfile {
        fs_err::write(path, result.image.as_deref().unwrap_or_default())?;
    }
    if let Some(path) = metadata_file {
        fs_err::write(path, json::to_string_pretty(&result.metadata)?)?;
    }
    if let (true, Some(image)) = (quiet, &result.image) {
        cx.printer.line(image)?;
    }
    Ok(Exit::OK)
}

/// Sends the contexts, runs the build and fetches the results. Returns `None` when only checks were requested.
pub async fn run_build(cx: &Context, job: BuildJob, view: &mut BuildView) -> Result<Option<BuildResult>, Failure> {
    let ready = prepare(cx, job, view).await?;
    perform(cx, ready, view).await
}

/// A build whose contexts have been sent to the daemon.
struct PreparedBuild {
    order: BuildRequestBody,
    destinations: Vec<OutputDestination>,
    /// The directories to which local caches are written.
    caches: Vec<PathBuf>,
    sent: Vec<String>,
    agents: Vec<ssh_agent::TemporaryAgent>,
}

/// Sends the contexts and completes the request.
async fn prepare(cx: &Context, job: BuildJob, view: &mut BuildView) -> Result<PreparedBuild, Failure> {
    let BuildJob { source, file, inline, contexts, destinations, mut order } = job;
    if !order.ssh.is_empty() && !matches!(cx.client.host(), DaemonHost::Unix(_)) {
        return Err(Failure::usage(
            "--ssh requires the daemon on this machine: the agent's socket cannot be forwarded over the network",
        ));
    }
    let agents = ssh_agent::resolve_sockets(&mut order.ssh).await?;
    let mut sent = Vec::new();
    let sending = async {
        context::send_all(cx, source, file, inline, contexts, &mut order, &mut sent, view).await?;
        context::send_caches(cx, &mut order, &mut sent, view).await?;
        let caches = output::caches(&order.cache_to)?;
        order.outputs = destinations.iter().map(|destination| destination.order.clone()).collect();
        order.answers_logins = true;
        Ok(caches)
    };
    match sending.await {
        Ok(caches) => Ok(PreparedBuild { order, destinations, caches, sent, agents }),
        Err(failure) => {
            forget(cx, sent).await;
            Err(failure)
        }
    }
}

async fn forget(cx: &Context, sent: Vec<String>) {
    for id in sent {
        // Errors do not matter: the daemon removes unused contexts after a while anyway.
        let _ = cx.client.delete(format!("/hoist/v1/build/contexts/{id}")).done().await;
    }
}

/// Runs the build and fetches the results.
async fn perform(cx: &Context, ready: PreparedBuild, view: &mut BuildView) -> Result<Option<BuildResult>, Failure> {
    let PreparedBuild { order, destinations, caches, sent, agents } = ready;
    let outcome = async {
        view.dockerfile(&order.dockerfile_name, &order.dockerfile);
        let (check, asked) = (order.check, order.call.is_some());
        let mut lines = cx.client.post("/hoist/v1/build").json(&order)?.lines().await?;
        let mut results = None;
        let mut built = None;
        let mut ticks = tokio::time::interval(std::time::Duration::from_millis(100));
        // A credential helper may take a while, and other steps continue meanwhile.
        let mut logins = FuturesUnordered::new();
        loop {
            let line = tokio::select! {
                line = lines.next::<BuildLine>() => line?,
                Some(answered) = logins.next() => {
                    let warning: Option<String> = answered?;
                    if let Some(warning) = warning {
                        view.warn(&warning);
                    }
                    continue;
                }
                _ = ticks.tick() => {
                    view.tick();
                    continue;
                }
            };
            match line {
                None => break,
                Some(BuildLine::Id(id)) => results = Some(id),
                Some(BuildLine::Login { id, registry }) => logins.push(login::send_credentials(cx, id, registry)),
                Some(BuildLine::Event(event)) => view.event(event),
                Some(BuildLine::Checks { warnings, .. }) => view.checks(warnings),
                Some(BuildLine::Called(description)) => view.set_call_result(description),
                Some(BuildLine::Error(failure)) => return Err(view.failed(failure)),
                Some(BuildLine::Result(result)) => built = Some(*result),
            }
        }
        if !asked {
            view.finish(check);
        }
        let Some(result) = built else {
            return match check || asked {
                true => Ok(None),
                false => Err(Failure::new("the daemon finished the build without a result")),
            };
        };
        if let Some(id) = results {
            let fetched = async {
                output::fetch_all(cx, &id, &destinations).await?;
                output::fetch_caches(cx, &id, destinations.len(), &caches).await
            };
            let fetched = fetched.await;
            let dropped = cx.client.delete(format!("/hoist/v1/build/{id}")).done().await;
            fetched?;
            dropped?;
        }
        Ok(Some(result))
    }
    .await;
    drop(agents);
    forget(cx, sent).await;
    outcome
}
