//! Selects the function that runs a command. Each command has its own file, in the directory for its kind of object.

pub mod completion;
pub mod context;
pub mod dashboard;
pub mod job;
pub mod plugin;
pub mod session;
pub mod stack;
pub mod system;
pub mod timeline;

use hoist_cli_base::each;
pub use hoist_cli_cluster::{access, device, file, gpu, node, notify, pushed, route, service, swarm, token};
pub use hoist_cli_compose::{build, compose};
use hoist_cli_engine::prompt;
pub use hoist_cli_engine::{checkpoint, container, image, manifest, network, registry, volume};

use super::{
    CommandResult, Context,
    args::{
        Command,
        access::AccessCommand,
        build::BuildxCommand,
        compose::ComposeCommand,
        container::ContainerCommand,
        device::{CdiCommand, DeviceCommand},
        file::{ConfigCommand, SecretCommand},
        image::ImageCommand,
        network::NetworkCommand,
        node::NodeCommand,
        service::ServiceCommand,
        stack::StackCommand,
        swarm::{SnapshotCommand, SwarmCommand},
        system::SystemCommand,
        volume::VolumeCommand,
    },
    failure::Failure,
};

/// Returns the context that the compose files of a command name.
pub fn project_context(command: &Command) -> Option<String> {
    let project = match command {
        Command::Up(args) => &args.project,
        Command::Down(args) => &args.project,
        Command::Watch(args) => &args.project,
        Command::Compose(args)
            if !matches!(args.command, None | Some(ComposeCommand::Config(_) | ComposeCommand::Version(_))) =>
        {
            &args.project
        }
        _ => return None,
    };
    compose::project::context(project)
}

/// Returns whether all users can use a command, as those about the job queue.
pub fn is_for_queue(command: &Command) -> bool {
    use Command as C;
    matches!(
        command,
        C::Job { .. }
            | C::Access { command: AccessCommand::Show(_) }
            | C::Session { .. }
            | C::Gpu { .. }
            | C::Queue(_)
            | C::Usage(_)
            | C::Sbatch(_)
            | C::Srun(_)
            | C::Salloc(_)
            | C::Squeue(_)
            | C::Sinfo(_)
            | C::Scancel(_)
            | C::Sacct(_)
            | C::Sacctmgr(_)
            | C::Sshare(_)
            | C::Seff(_)
            | C::Scontrol(_)
            | C::System { command: SystemCommand::DialStdio { queue: true, .. } }
    )
}

/// Runs a command that needs the daemon.
pub async fn dispatch(cx: &Context, command: Command) -> CommandResult {
    use Command as C;
    match command {
        C::Up(args) => compose::up(cx, args).await,
        C::Down(args) => compose::down(cx, args).await,
        C::Watch(args) => compose::watch(cx, args).await,
        C::Compose(args) => compose::run(cx, args).await,
        C::Migrate(args) => {
            cx.edition.machine("hoist migrate")?;
            hoist_cli_compose::migrate::run(cx, args).await
        }
        C::Container { command } => on_container(cx, command).await,
        C::Plugin { command } => plugin::run(cx, command).await,
        C::Checkpoint { command } => checkpoint::run(cx, command).await,
        C::Manifest { command } => manifest::run(cx, command).await,
        C::Job { command } => job::run(cx, command).await,
        C::Session { command } => session::run(cx, command).await,
        C::Gpu { command } => gpu::run(cx, command).await,
        C::Queue(args) => job::queue(cx, args).await,
        C::Usage(args) => job::usage(cx, args).await,
        C::Backup { command } => volume::backup::run(cx, command).await,
        C::Route { command } => route::run(cx, command).await,
        C::Notify { command } => notify::run(cx, command).await,
        C::Access { command } => access::run(cx, command).await,
        C::Token { command } => token::run(cx, command).await,
        C::Registry { command } => pushed::run(cx, command).await,
        C::Audit(args) => timeline::audit::run(cx, args).await,
        C::Sbatch(args) => job::slurm::run(cx, "sbatch", args).await,
        C::Srun(args) => job::slurm::run(cx, "srun", args).await,
        C::Salloc(args) => job::slurm::run(cx, "salloc", args).await,
        C::Squeue(args) => job::slurm::run(cx, "squeue", args).await,
        C::Sinfo(args) => job::slurm::run(cx, "sinfo", args).await,
        C::Scancel(args) => job::slurm::run(cx, "scancel", args).await,
        C::Sacct(args) => job::slurm::run(cx, "sacct", args).await,
        C::Sacctmgr(args) => job::slurm::run(cx, "sacctmgr", args).await,
        C::Sshare(args) => job::slurm::run(cx, "sshare", args).await,
        C::Seff(args) => job::slurm::run(cx, "seff", args).await,
        C::Scontrol(args) => job::slurm::run(cx, "scontrol", args).await,
        C::Run(args) => container::run::run(cx, args).await,
        C::Create(args) => container::create::run(cx, args).await,
        C::Exec(args) => container::exec::run(cx, args).await,
        C::Ps(args) => container::ls::run(cx, args).await,
        C::Logs(args) => container::logs::run(cx, args).await,
        C::Start(args) => container::start::run(cx, args).await,
        C::Stop(args) => container::stop::run(cx, args).await,
        C::Restart(args) => container::restart::run(cx, args).await,
        C::Kill(args) => container::kill::run(cx, args).await,
        C::Pause(args) => container::pause::pause(cx, args).await,
        C::Unpause(args) => container::pause::unpause(cx, args).await,
        C::Wait(args) => container::wait::run(cx, args).await,
        C::Rm(args) => container::rm::run(cx, args).await,
        C::Rename(args) => container::rename::run(cx, args).await,
        C::Update(args) => container::update::run(cx, args).await,
        C::Attach(args) => container::attach::run(cx, args).await,
        C::Cp(args) => container::cp::run(cx, args).await,
        C::Diff(args) => container::diff::run(cx, args).await,
        C::Export(args) => container::export::run(cx, args).await,
        C::Commit(args) => container::commit::run(cx, args).await,
        C::Inspect(args) => system::inspect::run(cx, args).await,
        C::Top(args) => container::top::run(cx, args).await,
        C::Stats(args) => container::stats::run(cx, args).await,
        C::Port(args) => container::port::run(cx, args).await,
        C::Image { command } => on_image(cx, command).await,
        C::Build(args) => build::run(cx, *args).await,
        C::Bake(args) => build::bake(cx, *args).await,
        C::Builder { command } | C::Buildx { command } => on_buildx(cx, command).await,
        C::Images(args) => image::ls::run(cx, args).await,
        C::Pull(args) => image::pull::run(cx, args).await,
        C::Push(args) => image::push::run(cx, args).await,
        C::Rmi(args) => image::rm::run(cx, args).await,
        C::Tag(args) => image::tag::run(cx, args).await,
        C::Save(args) => image::save::run(cx, args).await,
        C::Load(args) => image::load::run(cx, args).await,
        C::Import(args) => image::import::run(cx, args).await,
        C::History(args) => image::history::run(cx, args).await,
        C::Search(args) => registry::search::run(cx, args).await,
        C::Login(args) => registry::login::run(cx, args).await,
        C::Logout(args) => registry::logout::run(cx, args),
        C::Network { command } => on_network(cx, command).await,
        C::Volume { command } => on_volume(cx, command).await,
        C::Swarm { command } => on_swarm(cx, command).await,
        C::Node { command } => on_node(cx, command).await,
        C::Device { command } => on_device(cx, command).await,
        C::System { command } => on_system(cx, command).await,
        C::Service { command } => on_service(cx, command).await,
        C::Stack { command } => on_stack(cx, command).await,
        C::Secret { command } => on_secret(cx, command).await,
        C::Config { command } => on_config(cx, command).await,
        C::Explain(args) => service::explain::run(cx, args).await,
        C::Dashboard(args) => dashboard::run(cx, args).await,
        C::Info(args) => system::info::run(cx, args).await,
        C::Version(args) => system::version::run(cx, args).await,
        C::Timeline(args) => timeline::run(cx, args).await,
        C::Events(args) => system::events::run(cx, args).await,
        C::Context { .. }
        | C::Lab { .. }
        | C::Daemon(_)
        | C::Oci(_)
        | C::Apptainer(_)
        | C::Unshare(_)
        | C::Completion(_) => Err(Failure::new("this command runs without the daemon")),
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_container(cx: &Context, command: ContainerCommand) -> CommandResult {
    use ContainerCommand as C;
    match command {
        C::Attach(args) => container::attach::run(cx, args).await,
        C::Commit(args) => container::commit::run(cx, args).await,
        C::Cp(args) => container::cp::run(cx, args).await,
        C::Create(args) => container::create::run(cx, args).await,
        C::Diff(args) => container::diff::run(cx, args).await,
        C::Exec(args) => container::exec::run(cx, args).await,
        C::Export(args) => container::export::run(cx, args).await,
        C::Inspect(args) => container::inspect::run(cx, args).await,
        C::Kill(args) => container::kill::run(cx, args).await,
        C::Logs(args) => container::logs::run(cx, args).await,
        C::Ls(args) => container::ls::run(cx, args).await,
        C::Pause(args) => container::pause::pause(cx, args).await,
        C::Port(args) => container::port::run(cx, args).await,
        C::Prune(args) => container::prune::run(cx, args).await,
        C::Rename(args) => container::rename::run(cx, args).await,
        C::Restart(args) => container::restart::run(cx, args).await,
        C::Rm(args) => container::rm::run(cx, args).await,
        C::Run(args) => container::run::run(cx, args).await,
        C::Start(args) => container::start::run(cx, args).await,
        C::Stats(args) => container::stats::run(cx, args).await,
        C::Stop(args) => container::stop::run(cx, args).await,
        C::Top(args) => container::top::run(cx, args).await,
        C::Unpause(args) => container::pause::unpause(cx, args).await,
        C::Update(args) => container::update::run(cx, args).await,
        C::Wait(args) => container::wait::run(cx, args).await,
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_image(cx: &Context, command: ImageCommand) -> CommandResult {
    use ImageCommand as C;
    match command {
        C::Build(args) => build::run(cx, *args).await,
        C::History(args) => image::history::run(cx, args).await,
        C::Import(args) => image::import::run(cx, args).await,
        C::Inspect(args) => image::inspect::run(cx, args).await,
        C::Load(args) => image::load::run(cx, args).await,
        C::Ls(args) => image::ls::run(cx, args).await,
        C::Prune(args) => image::prune::run(cx, args).await,
        C::Pull(args) => image::pull::run(cx, args).await,
        C::Push(args) => image::push::run(cx, args).await,
        C::Rm(args) => image::rm::run(cx, args).await,
        C::Save(args) => image::save::run(cx, args).await,
        C::Tag(args) => image::tag::run(cx, args).await,
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_buildx(cx: &Context, command: BuildxCommand) -> CommandResult {
    use BuildxCommand as C;
    match command {
        C::Build(args) => build::run(cx, *args).await,
        C::Bake(args) => build::bake(cx, *args).await,
        C::Du(args) => build::du(cx, args).await,
        C::Create(args) => build::builders::create(cx, *args),
        C::History(_) => build::builders::reject_history(),
        C::Imagetools { command } => build::imagetools(cx, command).await,
        C::Inspect(args) => build::builders::inspect(cx, args).await,
        C::Ls(args) => build::builders::ls(cx, args).await,
        C::Prune(args) => build::prune(cx, args).await,
        C::Rm(args) => build::builders::rm(cx, args),
        C::Stop(args) => build::builders::stop(cx, args),
        C::Use(args) => build::builders::use_builder(cx, &args),
        C::Version(_) => build::builders::version(cx),
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_network(cx: &Context, command: NetworkCommand) -> CommandResult {
    use NetworkCommand as C;
    match command {
        C::Connect(args) => network::connect::run(cx, args).await,
        C::Create(args) => network::create::run(cx, args).await,
        C::Disconnect(args) => network::disconnect::run(cx, args).await,
        C::Inspect(args) => network::inspect::run(cx, args).await,
        C::Ls(args) => network::ls::run(cx, args).await,
        C::Prune(args) => network::prune::run(cx, args).await,
        C::Rm(args) => network::rm::run(cx, args).await,
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_volume(cx: &Context, command: VolumeCommand) -> CommandResult {
    use VolumeCommand as C;
    match command {
        C::Create(args) => volume::create::run(cx, args).await,
        C::Export(args) => volume::archive::export(cx, args).await,
        C::Forget(args) => volume::forget::run(cx, args).await,
        C::Undelete(args) => volume::deleted::undelete(cx, args).await,
        C::Import(args) => volume::archive::import(cx, args).await,
        C::Move(args) => volume::transfer::move_to_node(cx, args).await,
        C::Inspect(args) => volume::inspect::run(cx, args).await,
        C::Ls(args) => volume::ls::run(cx, args).await,
        C::Prune(args) => volume::prune::run(cx, args).await,
        C::Rm(args) => volume::rm::run(cx, args).await,
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_swarm(cx: &Context, command: SwarmCommand) -> CommandResult {
    use SwarmCommand as C;
    match command {
        C::Ca(args) => swarm::ca::run(cx, args).await,
        C::Init(args) => swarm::init::run(cx, args).await,
        C::Join(args) => {
            volume::backup_target::confirm_forgetting_all(cx, false).await?;
            swarm::join::run(cx, args).await
        }
        C::JoinToken(args) => swarm::token::run(cx, args).await,
        C::Leave(args) => {
            if args.force {
                volume::backup_target::confirm_forgetting_all(cx, true).await?;
            }
            swarm::leave::run(cx, args).await
        }
        C::Snapshot { command: SnapshotCommand::Save(args) } => swarm::snapshot::save(cx, args).await,
        C::Snapshot { command: SnapshotCommand::Restore(args) } => swarm::snapshot::restore(cx, args).await,
        C::Unlock => swarm::unlock::run(cx).await,
        C::UnlockKey(args) => swarm::unlock::show(cx, args).await,
        C::Update(args) => swarm::update::run(cx, args).await,
        C::Upgrade(args) => hoist_cli_fleet::upgrade::run(cx, args).await,
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_node(cx: &Context, command: NodeCommand) -> CommandResult {
    use NodeCommand as C;
    match command {
        C::Add(args) => hoist_cli_fleet::add::run(cx, args).await,
        C::Demote(args) => node::role::run(cx, args, "worker").await,
        C::Inspect(args) => node::inspect::run(cx, args).await,
        C::Ls(args) => node::ls::run(cx, args).await,
        C::Promote(args) => node::role::run(cx, args, "manager").await,
        C::Ps(args) => node::ps::run(cx, args).await,
        C::Rm(args) => node::rm::run(cx, args).await,
        C::Update(args) => node::update::run(cx, args).await,
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_device(cx: &Context, command: DeviceCommand) -> CommandResult {
    use DeviceCommand as C;
    match command {
        C::Cdi { command: CdiCommand::Generate(args) } => device::cdi::generate(cx, args).await,
        C::Cdi { command: CdiCommand::List(args) } => device::cdi::ls(cx, args).await,
        C::Inspect(args) => device::inspect::run(cx, args).await,
        C::Ls(args) => device::ls::run(cx, args).await,
        C::Return(args) => device::aside::return_to_service(cx, args).await,
        C::SetAside(args) => device::aside::set_aside(cx, args).await,
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_system(cx: &Context, command: SystemCommand) -> CommandResult {
    use SystemCommand as C;
    match command {
        C::Check { .. } => unreachable!("it is run without a daemon"),
        C::Df(args) => system::df::run(cx, args).await,
        C::Events(args) => system::events::run(cx, args).await,
        C::Info(args) => system::info::run(cx, args).await,
        C::Prune(args) => system::prune::run(cx, args).await,
        C::DialStdio { no_start, .. } => system::dial_stdio::run(cx, no_start).await,
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_service(cx: &Context, command: ServiceCommand) -> CommandResult {
    use ServiceCommand as C;
    match command {
        C::Create(args) => service::create::run(cx, *args).await,
        C::Inspect(args) => service::inspect::run(cx, args).await,
        C::Logs(args) => service::logs::run(cx, args).await,
        C::Ls(args) => service::ls::run(cx, args).await,
        C::Ps(args) => service::ps::run(cx, args).await,
        C::Rebalance(args) => service::rebalance::run(cx, args).await,
        C::Rm(args) => service::rm::run(cx, args).await,
        C::Rollback(args) => service::rollback::run(cx, args).await,
        C::Scale(args) => service::scale::run(cx, args).await,
        C::Update(args) => service::update::run(cx, *args).await,
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_stack(cx: &Context, command: StackCommand) -> CommandResult {
    use StackCommand as C;
    match command {
        C::Config(args) => stack::config::run(cx, args),
        C::Deploy(args) => stack::deploy::run(cx, args).await,
        C::Ls(args) => stack::ls::run(cx, args).await,
        C::Ps(args) => stack::ps::run(cx, args).await,
        C::Rm(args) => stack::rm::run(cx, args).await,
        C::Services(args) => stack::services::run(cx, args).await,
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_secret(cx: &Context, command: SecretCommand) -> CommandResult {
    use SecretCommand as C;
    use file::ClusterFileKind::Secret as KIND;
    match command {
        C::Create(args) => file::create::run(cx, KIND, args.plain, args.driver).await,
        C::Inspect(args) => file::inspect::run(cx, KIND, args).await,
        C::Ls(args) => file::ls::run(cx, KIND, args).await,
        C::Rm(args) => file::rm::run(cx, KIND, args).await,
        C::Update(args) => file::update::run(cx, KIND, args).await,
    }
}

#[hoist_toolbox::boxed(local)]
async fn on_config(cx: &Context, command: ConfigCommand) -> CommandResult {
    use ConfigCommand as C;
    use file::ClusterFileKind::Config as KIND;
    match command {
        C::Create(args) => file::create::run(cx, KIND, args, None).await,
        C::Inspect(args) => file::inspect::run(cx, KIND, args).await,
        C::Ls(args) => file::ls::run(cx, KIND, args).await,
        C::Rm(args) => file::rm::run(cx, KIND, args).await,
        C::Update(args) => file::update::run(cx, KIND, args).await,
    }
}
