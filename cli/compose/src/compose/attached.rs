//! Runs a project in the foreground: shows its output, and handles Ctrl-C and containers that stop.

use std::collections::{BTreeMap, BTreeSet};

use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::{DaemonRequest, path_segment},
    failure::Failure,
    interrupts,
};
use hoist_cli_engine::unresponsive::StopTimer;
use hoist_compose::model::{DependencyCondition, Project};
use hoist_proto::spec::StopOptions;
use tokio::signal::unix::{Signal, SignalKind};

use super::{
    args::ProjectArgs,
    containers::{self, Container, ContainerSelection},
    follow, lifecycle,
    live::{ContainerExit, FollowSelection, ProjectFollower},
    log_view::{LogStyle, LogView},
    output::LogRange,
    unlogged::{self, AttachedLines},
    unreachable,
};

/// The exit code of an interrupted command, as in a shell.
pub const INTERRUPTED_EXIT_CODE: i64 = 130;

/// Options for running a project in the foreground.
#[derive(Debug)]
pub struct ForegroundOptions {
    /// The services whose output is shown.
    pub services: Vec<String>,
    /// The services that the command line names, if any. It ends when they have exited, even if their dependencies run.
    pub named: Vec<String>,
    /// Whether a change to a file may start them again.
    pub watches: bool,
    /// When `up` began, by the daemon's clock. Output from before is not shown.
    pub began: String,
    /// Containers that `up` has started; some may have exited already.
    pub started: BTreeSet<String>,
    /// The output of the containers that keep no logs, by id.
    pub unlogged: BTreeMap<String, AttachedLines>,
    pub abort_on_exit: bool,
    pub abort_on_failure: bool,
    pub exit_code_from: Option<String>,
    pub timeout: Option<u64>,
    pub timestamps: bool,
    pub prefix: bool,
    pub colour: bool,
}

impl ForegroundOptions {
    /// Returns the services whose exits end the command; empty means all.
    fn awaited(&self) -> Vec<String> {
        if self.watches {
            return Vec::new();
        }

        // A service whose output is hidden still counts if it is named, or if its exit can decide the exit code.
        let awaits_hidden = !self.named.is_empty() || self.stops_on_exit() || self.abort_on_failure;
        if awaits_hidden { self.named.clone() } else { self.services.clone() }
    }

    /// Returns whether the whole project stops because this container has stopped.
    fn is_stopped_by(&self, project: &Project, end: &ContainerExit) -> bool {
        if self.exit_code_from.as_ref() == Some(&end.service) {
            return true;
        }
        // Services that others wait for are expected to finish.
        let is_awaited = || {
            let mut dependencies = project.services.values().filter_map(|service| service.depends_on.get(&end.service));
            dependencies.any(|how| how.condition == DependencyCondition::ServiceCompletedSuccessfully)
        };
        match end.code {
            0 => self.stops_on_exit() && !is_awaited(),
            _ => self.stops_on_exit() || self.abort_on_failure,
        }
    }

    /// Returns whether the project stops even if a container exits without an error.
    fn stops_on_exit(&self) -> bool {
        self.abort_on_exit || (self.exit_code_from.is_some() && !self.abort_on_failure)
    }
}

/// Signals that end a command.
pub struct ShutdownSignals {
    interrupts: Signal,
    terminations: Signal,
}

impl ShutdownSignals {
    /// Installs handlers for the signals, so that they no longer terminate the process.
    pub fn catch() -> std::io::Result<Self> {
        Ok(Self {
            interrupts: interrupts::catch(SignalKind::interrupt())?,
            terminations: interrupts::catch(SignalKind::terminate())?,
        })
    }

    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupts.recv() => {}
            _ = self.terminations.recv() => {}
        }
    }
}

/// Shows the project's output until its containers have stopped. Stops the project on a signal, or if a
/// container's exit requires it.
#[hoist_toolbox::boxed(local)]
pub async fn run(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    mut how: ForegroundOptions,
    mut signals: ShutdownSignals,
) -> CommandResult {
    let attached = std::mem::take(&mut how.unlogged);
    let view = LogView::new(context.printer, LogStyle { prefix: how.prefix, colour: how.colour });
    let span =
        LogRange { follow: true, timestamps: how.timestamps, since: Some(how.began.clone()), ..LogRange::default() };
    let choice = FollowSelection {
        followed: Box::new(|container: &Container| project.services.contains_key(container.service())),
        shown: Box::new(|container: &Container| how.services.iter().any(|service| service == container.service())),
        awaited: how.awaited(),
        strict: false,
    };
    let (mut live, present) =
        ProjectFollower::open(context, &project.name, (view, span), choice, how.began.clone()).await?;
    live.set_unlogged(unlogged::services(project, &how.services), attached);
    for container in present {
        let is_old = !container.is_running() && !how.started.contains(&container.id);
        live.add(container, is_old);
    }
    let mut codes: BTreeMap<String, i64> = BTreeMap::new();
    let code = loop {
        tokio::select! {
            end = live.next() => {
                let Some(end) = end? else { return Ok(Exit::OK) };
                report(context, &end);
                let stops = how.is_stopped_by(project, &end);
                codes.insert(end.service, end.code);
                if stops {
                    context.printer.say("Aborting because a container has stopped");
                    break Some(end.code);
                }
            }
            () = signals.next() => {
                context.printer.say("\nStopping; press Ctrl+C again to kill");
                break None;
            }
        }
    };
    let options = stop_options(context, project, &how.named, &how.started, how.timeout).await?;
    stop(context, args, project, &options, &mut live, &mut signals).await?;
    match (code, &how.exit_code_from) {
        (None, _) => Ok(Exit::OK),
        (Some(_), Some(service)) => Ok(Exit::container(exit_code(context, project, service, &codes).await?)),
        (Some(code), None) => Ok(Exit::container(code)),
    }
}

fn report(context: &Context, end: &ContainerExit) {
    context.printer.say(format!("{} exited with code {}", end.name, end.code));
}

/// Stops a project that was interrupted while it started.
#[hoist_toolbox::boxed(local)]
pub async fn stop_interrupted(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    options: &StopOptions,
) -> CommandResult {
    follow::follow(context, args, "stop", stop_request(context, project, options)?).await?;
    Ok(Exit::container(INTERRUPTED_EXIT_CODE))
}

/// Stops the project while showing its remaining output. A second signal kills the containers.
async fn stop(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    options: &StopOptions,
    live: &mut ProjectFollower<'_>,
    signals: &mut ShutdownSignals,
) -> Result<(), Failure> {
    let begun = StopTimer::begin();
    live.set_awaited(options.services.clone());
    let stopping = follow::follow(context, args, "stop", stop_request(context, project, options)?);
    tokio::pin!(stopping);
    let mut runs = true;
    loop {
        tokio::select! {
            ended = &mut stopping => {
                ended?;
                break;
            }
            end = live.next(), if runs => match end? {
                Some(end) => report(context, &end),
                None => runs = false,
            },
            () = signals.next() => {
                context.printer.say("Killing");
                lifecycle::signal_all(context, &project.name, &options.services, "SIGKILL").await?;
            }
        }
    }
    // Show the remaining output.
    live.finish().await?;
    begun.explain_project(context, &project.name).await;
    Ok(())
}

/// Returns what the end of `up` stops. If it names services, dependencies that were running before it keep running.
pub async fn stop_options(
    context: &Context,
    project: &Project,
    named: &[String],
    started: &BTreeSet<String>,
    timeout: Option<u64>,
) -> Result<StopOptions, Failure> {
    let mut services: Vec<String> = project.services.keys().cloned().collect();
    if !named.is_empty() {
        let mut found = containers::reachable(context, &project.name, &[], ContainerSelection::All).await?;
        found.retain(|container| started.contains(&container.id));
        services.retain(|name| named.contains(name) || found.iter().any(|container| container.service() == name));
    }
    Ok(StopOptions { services, timeout: timeout.map(std::time::Duration::from_secs), ..StopOptions::default() })
}

fn stop_request<'a>(
    context: &'a Context,
    project: &Project,
    options: &StopOptions,
) -> Result<DaemonRequest<'a>, Failure> {
    let path = format!("/hoist/v1/projects/{}/stop", path_segment(&project.name));
    Ok(context.client.post(path).json(options)?)
}

/// Returns the exit code of a service's container, after all containers have stopped.
async fn exit_code(
    context: &Context,
    project: &Project,
    service: &str,
    seen: &BTreeMap<String, i64>,
) -> Result<i64, Failure> {
    if let Some(code) = seen.get(service) {
        return Ok(*code);
    }
    let services = [service.to_owned()];
    let found = containers::list(context, &project.name, &services, ContainerSelection::Current).await?;
    unreachable::check()?;
    found
        .first()
        .and_then(|container| container.exit_code)
        .ok_or_else(|| Failure::new(format!("service {service:?} has no container that has exited")))
}
