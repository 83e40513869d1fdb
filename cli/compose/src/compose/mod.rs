//! `hoist compose`, and the short forms `up`, `down` and `watch`.
//!
//! Commands that change a project's desired state go to the control plane, and show its progress ([`follow`]). Commands
//! for single containers go to the engine; the containers are found by Compose's labels ([`containers`]).

mod api_socket;
mod as_me;
mod attached;
mod bind_sources;
mod build;
mod config;
mod containers;
mod data;
pub mod events;
mod existing;
mod follow;
mod git;
mod host_files;
mod identity;
mod lifecycle;
mod live;
mod log_history;
mod log_view;
mod logs;
mod ls;
mod one;
mod output;
pub mod project;
mod providers;
mod ps;
mod publish;
mod pull;
mod released_image;
mod remote;
mod revisions;
mod routes;
mod rows;
mod run;
mod sent_files;
mod unlogged;
mod unreachable;
mod up;
mod volumes;
mod watch;

use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure, progress::Mode};

use self::args::{AnsiMode, ComposeCommand, DownCommand, UpCommand, VersionArgs, WatchCommand};

pub(crate) use self::build::build_required_images;
pub use self::log_view::LineSplitter;
pub use self::{
    args::{ComposeArgs, ProjectArgs},
    existing::select_project,
    project::load_project as load,
    up::{apply, request},
};
pub use hoist_args::compose as args;

/// Runs a command with the requested style of messages. It fails if it has left out [`unreachable`] containers.
async fn with_style(
    context: &Context,
    project: &ProjectArgs,
    command: impl AsyncFnOnce(&Context) -> CommandResult,
) -> CommandResult {
    let mut context = context.clone();
    match project.no_ansi.then_some(AnsiMode::Never).or(project.ansi) {
        None | Some(AnsiMode::Auto) => {}
        Some(AnsiMode::Always) => context.printer = context.printer.with_ansi(true),
        Some(AnsiMode::Never) => context.printer = context.printer.with_ansi(false),
    }
    if project.progress != Some(Mode::Json) {
        return unreachable::checked(Box::pin(command(&context))).await;
    }
    context.printer = context.printer.with_json();
    unreachable::checked(Box::pin(command(&context))).await.or_else(|failure| {
        context.printer.failure(&failure);
        Ok(Exit(failure.code))
    })
}

/// `hoist up`
#[hoist_toolbox::boxed(local)]
pub async fn up(context: &Context, command: UpCommand) -> CommandResult {
    with_style(context, &command.project, async |context| {
        context.client.learn_platform().await?;
        let project = select_project(context, &command.project).await;
        up::run(context, &project, &command.up).await
    })
    .await
}

/// `hoist down`
#[hoist_toolbox::boxed(local)]
pub async fn down(context: &Context, command: DownCommand) -> CommandResult {
    with_style(context, &command.project, async |context| {
        let project = existing::select_project_to_remove(context, &command.project).await;
        lifecycle::down(context, &project, &command.down).await
    })
    .await
}

/// `hoist watch`
#[hoist_toolbox::boxed(local)]
pub async fn watch(context: &Context, command: WatchCommand) -> CommandResult {
    with_style(context, &command.project, async |context| {
        context.client.learn_platform().await?;
        let project = select_project(context, &command.project).await;
        watch::run(context, &project, &command.watch).await
    })
    .await
}

/// `hoist compose …`
#[hoist_toolbox::boxed(local)]
pub async fn run(context: &Context, mut args: ComposeArgs) -> CommandResult {
    args.project.project_directory = args.project.project_directory.or(args.project_workdir.take());
    with_style(context, &args.project, async |context| dispatch(context, &args).await).await
}

/// Returns whether a command pulls or builds images, or creates containers of them.
fn chooses_images(command: &ComposeCommand) -> bool {
    use ComposeCommand as C;
    match command {
        C::Build(build) => !build.print,
        C::Create(_) | C::Pull(_) | C::Run(_) | C::Scale(_) | C::Up(_) | C::Watch(_) => true,
        _ => false,
    }
}

async fn dispatch(context: &Context, args: &ComposeArgs) -> CommandResult {
    let Some(command) = &args.command else {
        return match args.version {
            true => ls::version(context, &VersionArgs::default()),
            false => Err(Failure::usage("a command is missing").hint("hoist compose --help lists the commands")),
        };
    };

    warn_about_obsolete_flags(context, command);
    if chooses_images(command) {
        context.client.learn_platform().await?;
    }

    let project = &match command {
        ComposeCommand::Ls(_) | ComposeCommand::Version(_) => args.project.clone(),
        ComposeCommand::Down(_) | ComposeCommand::Rm(_) => {
            existing::select_project_to_remove(context, &args.project).await
        }
        // Printing the files must not start a daemon.
        ComposeCommand::Config(_) if context.client.autostart().is_some() => {
            let passive = Context { client: context.client.without_autostart(), ..context.clone() };
            select_project(&passive, &args.project).await
        }
        _ => select_project(context, &args.project).await,
    };

    match command {
        ComposeCommand::Attach(flags) => one::attach(context, project, flags).await,
        ComposeCommand::Build(flags) => build::run(context, project, flags).await,
        ComposeCommand::Commit(flags) => one::commit(context, project, flags).await,
        ComposeCommand::Config(flags) => config::run(context, project, flags).await,
        ComposeCommand::Cp(flags) => one::cp(context, project, flags).await,
        ComposeCommand::Create(flags) => up::create(context, project, flags).await,
        ComposeCommand::Down(flags) => lifecycle::down(context, project, flags).await,
        ComposeCommand::Data(flags) => data::run(context, project, flags).await,
        ComposeCommand::Events(flags) => events::run(context, project, flags).await,
        ComposeCommand::Exec(flags) => one::exec(context, project, flags).await,
        ComposeCommand::Export(flags) => one::export(context, project, flags).await,
        ComposeCommand::History(flags) => revisions::history(context, project, flags).await,
        ComposeCommand::Images(flags) => ps::images(context, project, flags).await,
        ComposeCommand::Kill(flags) => lifecycle::kill(context, project, flags).await,
        ComposeCommand::Logs(flags) => logs::run(context, project, flags).await,
        ComposeCommand::Ls(flags) => ls::ls(context, flags).await,
        ComposeCommand::Pause(flags) => lifecycle::pause(context, project, flags).await,
        ComposeCommand::Port(flags) => ps::port(context, project, flags).await,
        ComposeCommand::Ps(flags) => ps::ps(context, project, flags).await,
        ComposeCommand::Publish(flags) => publish::run(context, project, flags).await,
        ComposeCommand::Pull(flags) => pull::pull(context, project, flags).await,
        ComposeCommand::Push(flags) => pull::push(context, project, flags).await,
        ComposeCommand::Restart(flags) => lifecycle::restart(context, project, flags).await,
        ComposeCommand::Rm(flags) => lifecycle::rm(context, project, flags).await,
        ComposeCommand::Rollback(flags) => revisions::rollback(context, project, flags).await,
        ComposeCommand::Run(flags) => run::run(context, project, flags).await,
        ComposeCommand::Scale(flags) => up::scale(context, project, flags).await,
        ComposeCommand::Start(flags) => lifecycle::start(context, project, flags).await,
        ComposeCommand::Stats(flags) => one::stats(context, project, flags).await,
        ComposeCommand::Stop(flags) => lifecycle::stop(context, project, flags).await,
        ComposeCommand::Top(flags) => ps::top(context, project, flags).await,
        ComposeCommand::Unpause(flags) => lifecycle::unpause(context, project, flags).await,
        ComposeCommand::Up(flags) => up::run(context, project, flags).await,
        ComposeCommand::Version(flags) => ls::version(context, flags),
        ComposeCommand::Volumes(flags) => volumes::run(context, project, flags).await,
        ComposeCommand::Wait(flags) => ps::wait(context, project, flags).await,
        ComposeCommand::Watch(flags) => watch::run(context, project, flags).await,
    }
}

/// Reports the flags of Compose V1 that scripts still pass, and that Docker Compose ignores too.
fn warn_about_obsolete_flags(context: &Context, command: &ComposeCommand) {
    let flags = match command {
        ComposeCommand::Build(build) => vec![("--compress", build.compress), ("--no-rm", build.no_rm)],
        ComposeCommand::Rm(rm) => vec![("--all", rm.all)],
        _ => Vec::new(),
    };

    for (flag, _) in flags.iter().filter(|(_, is_given)| *is_given) {
        context.printer.warn(format!("{flag} is obsolete and has no effect; remove it"));
    }
}

/// Returns the merged files, with or without interpolated variables.
pub fn canonical(context: &Context, args: &ProjectArgs, interpolate: bool) -> Result<String, Failure> {
    config::text(context, args, interpolate)
}

/// Opens the ports that an `up` has withheld.
#[hoist_toolbox::boxed(local)]
pub async fn publish_ports(context: &Context, args: &ProjectArgs, project: &str) -> Result<(), Failure> {
    lifecycle::change(context, args, project, "publish-ports", &()).await.map(drop)
}

/// Stops and removes a project, and shows the progress.
#[hoist_toolbox::boxed(local)]
pub async fn follow_down(
    context: &Context,
    args: &ProjectArgs,
    project: &str,
    options: &hoist_proto::spec::DownOptions,
) -> Result<(), Failure> {
    lifecycle::change(context, args, project, "down", options).await.map(drop)
}
