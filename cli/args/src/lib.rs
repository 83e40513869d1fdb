//! hoist-args: the commands and flags of the command line, with Docker's names: one file per kind of object.
//!
//! The commands are implemented in the other crates of `cli/`, so changing one does not compile this crate again.

#![forbid(unsafe_code)]

pub mod access;
pub mod backup;
pub mod build;
pub mod builders;
pub mod checkpoint;
pub mod compose;
pub mod container;
pub mod context;
pub mod create;
pub mod daemon;
pub mod dashboard;
pub mod device;
pub mod file;
pub mod gpu;
pub mod image;
pub mod job;
pub mod lab;
pub mod manifest;
pub mod merge;
pub mod migrate;
pub mod network;
pub mod node;
pub mod notify;
pub mod plugin;
pub mod registry;
pub mod route;
pub mod service;
pub mod session;
pub mod stack;
pub mod swarm;
pub mod system;
pub mod timeline;
pub mod volume;

use std::{ffi::OsString, path::PathBuf};

use clap::{Args, Parser, Subcommand};

use daemon::DaemonFlags;

/// Containers, images, Compose and a cluster in one program
#[derive(Debug, Parser)]
#[command(
    name = "hoist",
    version,
    disable_version_flag = true,
    disable_help_subcommand = true,
    subcommand_required = true,
    arg_required_else_help = true,
    override_usage = "hoist [OPTIONS] COMMAND",
    after_help = "Examples:
  hoist up                          run the compose file in this directory
  hoist run --rm -it busybox        a shell in a new container
  hoist ps -a                       all containers
  hoist COMMAND --help              a command's flags, with examples"
)]
pub struct Cli {
    #[command(flatten)]
    pub global: GlobalFlags,
    #[command(subcommand)]
    pub command: Command,
}

// The flags before the command.
#[derive(Debug, Clone, Args)]
pub struct GlobalFlags {
    /// Daemon to connect to: unix://PATH, ssh://USER@HOST or tcp://HOST:PORT [env: HOIST_HOST, DOCKER_HOST]
    #[arg(short = 'H', long, value_name = "HOST")]
    pub host: Option<String>,
    /// Context to use instead of the current one [env: HOIST_CONTEXT, DOCKER_CONTEXT]
    #[arg(short = 'c', long, value_name = "CONTEXT")]
    pub context: Option<String>,
    /// Use TLS for tcp://, with certificates of client and daemon [env: DOCKER_TLS_VERIFY]
    #[arg(long)]
    pub tlsverify: bool,
    /// CA certificate to check the daemon against [default: ca.pem in DOCKER_CERT_PATH or ~/.docker]
    #[arg(long, value_name = "FILE", hide = true)]
    pub tlscacert: Option<PathBuf>,
    /// Client certificate [default: cert.pem]
    #[arg(long, value_name = "FILE", hide = true)]
    pub tlscert: Option<PathBuf>,
    /// Private key of the client certificate [default: key.pem]
    #[arg(long, value_name = "FILE", hide = true)]
    pub tlskey: Option<PathBuf>,
    /// Data root of the daemon that is started if none is running
    #[arg(long, value_name = "DIR", env = "HOIST_DATA_ROOT", default_value = "/var/lib/hoist", hide = true)]
    pub data_root: PathBuf,
    /// Run root of the daemon, with its socket
    #[arg(long, value_name = "DIR", env = "HOIST_RUN_ROOT", default_value = "/run/hoist", hide = true)]
    pub run_root: PathBuf,
    /// Directory of config.json, with the registry credentials [default: ~/.docker]
    #[arg(long, value_name = "DIR", env = "DOCKER_CONFIG", hide_env = true)]
    pub config: Option<PathBuf>,
    /// Show each request to the daemon, as --log-level debug does
    #[arg(short = 'D', long)]
    pub debug: bool,
    /// Diagnostics to show: debug adds the requests to the daemon, error hides warnings
    #[arg(short = 'l', long, value_name = "LEVEL", value_enum, ignore_case = true, default_value = "warn")]
    pub log_level: LogLevel,
    /// Print the version
    #[arg(short = 'v', long, action = clap::ArgAction::Version)]
    version: Option<bool>,
}

/// The least severe diagnostics that the client shows. It has none at Docker's other levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LogLevel {
    #[value(alias = "trace")]
    Debug,
    #[value(aliases = ["info", "warning"])]
    Warn,
    #[value(aliases = ["fatal", "panic"])]
    Error,
}

macro_rules! top_level {
    ($($(#[$meta:meta])* $name:ident $payload:tt,)*) => {
        /// A command.
        #[derive(Debug, Subcommand)]
        #[command(defer = true)]
        pub enum Command {
            $($(#[$meta])* $name $payload,)*
        }
    };
}

top_level! {
    /// Run a compose file: create and start its services
    #[command(display_order = 1)]
    Up(compose::UpCommand),
    /// Stop and remove the containers and networks that `up` created
    #[command(display_order = 1)]
    Down(compose::DownCommand),
    /// Rebuild and update services when their source files change
    #[command(display_order = 1)]
    Watch(compose::WatchCommand),
    /// Manage compose projects
    #[command(display_order = 1)]
    Compose(compose::ComposeArgs),

    /// Manage jobs, which wait in a queue for free resources
    #[command(display_order = 7)]
    Job { #[command(subcommand)] command: job::JobCommand },
    /// Work in a job with SSH, an editor or Jupyter
    #[command(
        display_order = 7,
        subcommand_required = true,
        arg_required_else_help = true,
        after_help = "Example:\n  hoist session create dev --gpus 1 --idle 1h pytorch/pytorch\n  hoist session ssh-config >> ~/.ssh/config\n  ssh dev.hoist"
    )]
    Session { #[command(subcommand)] command: session::SessionCommand },
    /// Show the job queue, and manage its rules
    #[command(display_order = 7)]
    Queue(job::QueueArgs),
    /// Show, check and drain the GPUs of all nodes
    #[command(
        display_order = 7,
        subcommand_required = true,
        arg_required_else_help = true,
        after_help = "Example:\n  hoist gpu top"
    )]
    Gpu { #[command(subcommand)] command: gpu::GpuCommand },
    /// Show GPU and CPU hours by user, project or day
    #[command(display_order = 7)]
    Usage(job::UsageArgs),
    /// Back up and restore volumes
    #[command(
        display_order = 5,
        subcommand_required = true,
        arg_required_else_help = true,
        after_help = "Example:\n  hoist backup run shop_data"
    )]
    Backup { #[command(subcommand)] command: backup::BackupCommand },
    /// Show the host names that services have, and manage their certificates
    #[command(
        display_order = 5,
        subcommand_required = true,
        arg_required_else_help = true,
        after_help = "Example:\n  hoist route ls"
    )]
    Route { #[command(subcommand)] command: route::RouteCommand },
    /// Send messages when problems begin and end
    #[command(
        display_order = 5,
        subcommand_required = true,
        arg_required_else_help = true,
        after_help = "Example:\n  hoist notify add ops https://ntfy.example/ops"
    )]
    Notify { #[command(subcommand)] command: notify::NotifyCommand },
    /// Manage who may view and deploy which project
    #[command(
        display_order = 5,
        subcommand_required = true,
        arg_required_else_help = true,
        after_help = "Example:\n  hoist access rules access.yaml"
    )]
    Access { #[command(subcommand)] command: access::AccessCommand },
    /// Manage the tokens of users and CI
    #[command(
        display_order = 5,
        subcommand_required = true,
        arg_required_else_help = true,
        after_help = "Example:\n  hoist token create ci --expires 90d"
    )]
    Token { #[command(subcommand)] command: access::TokenCommand },
    /// Manage the images that were pushed to the cluster
    #[command(
        display_order = 5,
        subcommand_required = true,
        arg_required_else_help = true,
        after_help = "Example:\n  hoist registry ls shop"
    )]
    Registry { #[command(subcommand)] command: registry::RegistryCommand },
    /// Show who has changed what, and what was refused
    #[command(display_order = 5)]
    Audit(access::AuditArgs),

    /// Create a container from an image and run a command in it
    #[command(display_order = 2)]
    Run(create::RunArgs),
    /// Run a command in a running container
    #[command(display_order = 2)]
    Exec(container::ExecArgs),
    /// List containers
    #[command(display_order = 2)]
    Ps(container::PsArgs),
    /// Show the output of a container
    #[command(display_order = 2)]
    Logs(container::LogsArgs),
    /// Create a container without starting it
    #[command(display_order = 3)]
    Create(create::CreateArgs),
    /// Start stopped containers
    #[command(display_order = 3)]
    Start(container::StartArgs),
    /// Stop running containers
    #[command(display_order = 3)]
    Stop(container::StopArgs),
    /// Restart containers
    #[command(display_order = 3)]
    Restart(container::RestartArgs),
    /// Send a signal to running containers
    #[command(display_order = 3)]
    Kill(container::KillArgs),
    /// Pause all processes of containers
    #[command(display_order = 3)]
    Pause(container::ContainerNamesArgs),
    /// Unpause containers
    #[command(display_order = 3)]
    Unpause(container::ContainerNamesArgs),
    /// Wait until containers stop, then print their exit codes
    #[command(display_order = 3)]
    Wait(container::ContainerNamesArgs),
    /// Remove containers
    #[command(display_order = 3)]
    Rm(container::RmArgs),
    /// Rename a container
    #[command(display_order = 3)]
    Rename(container::RenameArgs),
    /// Change the resource limits or restart policy of containers
    #[command(display_order = 3)]
    Update(container::UpdateArgs),
    /// Attach this terminal to a running container
    #[command(display_order = 3)]
    Attach(container::AttachArgs),
    /// Copy files between a container and this machine
    #[command(display_order = 3)]
    Cp(container::CpArgs),
    /// Show changes to a container's file system
    #[command(display_order = 3)]
    Diff(container::SingleContainerArgs),
    /// Export a container's file system as a tar archive
    #[command(display_order = 3)]
    Export(container::ExportArgs),
    /// Create an image from a container's changes
    #[command(display_order = 3)]
    Commit(container::CommitArgs),
    /// Show details of containers, images, networks or volumes
    #[command(display_order = 3)]
    Inspect(system::InspectArgs),
    /// List the processes of a container
    #[command(display_order = 3)]
    Top(container::TopArgs),
    /// Show a live stream of containers' resource usage
    #[command(display_order = 3)]
    Stats(container::StatsArgs),
    /// List a container's published ports
    #[command(display_order = 3)]
    Port(container::PortArgs),

    /// Build an image from a Dockerfile
    #[command(display_order = 4)]
    Build(Box<build::BuildArgs>),
    /// Build several targets defined in an HCL, JSON or compose file
    #[command(display_order = 4)]
    Bake(Box<build::BakeArgs>),
    /// List images
    #[command(display_order = 4)]
    Images(image::LsArgs),
    /// Download an image from a registry
    #[command(display_order = 4)]
    Pull(image::PullArgs),
    /// Upload an image to a registry
    #[command(display_order = 4)]
    Push(image::PushArgs),
    /// Remove images
    #[command(display_order = 4)]
    Rmi(image::RmArgs),
    /// Add a name to an image
    #[command(display_order = 4)]
    Tag(image::TagArgs),
    /// Save images to a tar archive
    #[command(display_order = 4)]
    Save(image::SaveArgs),
    /// Load images from a tar archive
    #[command(display_order = 4)]
    Load(image::LoadArgs),
    /// Import a file system from a tar archive as an image
    #[command(display_order = 4)]
    Import(image::ImportArgs),
    /// Show the history of an image
    #[command(display_order = 4)]
    History(image::HistoryArgs),
    /// Search Docker Hub for images
    #[command(display_order = 4, hide = true)]
    Search(registry::SearchArgs),
    /// Log in to a registry
    #[command(display_order = 4)]
    Login(registry::LoginArgs),
    /// Log out of a registry
    #[command(display_order = 4)]
    Logout(registry::LogoutArgs),

    /// Manage containers
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Container {
        #[command(subcommand)]
        command: container::ContainerCommand,
    },
    /// Manage images
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Image {
        #[command(subcommand)]
        command: image::ImageCommand,
    },
    /// Build images and manage the build cache
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Builder {
        #[command(subcommand)]
        command: build::BuildxCommand,
    },
    /// Build images with the commands of Docker's buildx plugin
    #[command(display_order = 5, hide = true, subcommand_required = true, arg_required_else_help = true)]
    Buildx {
        #[command(subcommand)]
        command: build::BuildxCommand,
    },
    /// Manage manifest lists for multi-platform images
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Manifest {
        #[command(subcommand)]
        command: manifest::ManifestCommand,
    },
    /// Manage networks
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Network {
        #[command(subcommand)]
        command: network::NetworkCommand,
    },
    /// Manage volumes
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Volume {
        #[command(subcommand)]
        command: volume::VolumeCommand,
    },
    /// Manage plugins; none are supported
    #[command(display_order = 5, hide = true, subcommand_required = true, arg_required_else_help = true)]
    Plugin {
        #[command(subcommand)]
        command: plugin::PluginCommand,
    },
    /// Manage checkpoints: running containers saved to disk
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Checkpoint {
        #[command(subcommand)]
        command: checkpoint::CheckpointCommand,
    },
    /// Manage the cluster
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Swarm {
        #[command(subcommand)]
        command: swarm::SwarmCommand,
    },
    /// Manage the nodes of the cluster
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Node {
        #[command(subcommand)]
        command: node::NodeCommand,
    },
    /// Manage services of the cluster
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Service {
        #[command(subcommand)]
        command: service::ServiceCommand,
    },
    /// Manage stacks: compose files deployed to the cluster
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Stack {
        #[command(subcommand)]
        command: stack::StackCommand,
    },
    /// Manage secrets of the cluster
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Secret {
        #[command(subcommand)]
        command: file::SecretCommand,
    },
    /// Manage configs of the cluster
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Config {
        #[command(subcommand)]
        command: file::ConfigCommand,
    },
    /// Explain why a task runs on its node, or why it is pending
    #[command(display_order = 5)]
    Explain(service::ExplainArgs),
    /// Manage GPUs and other devices
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Device {
        #[command(subcommand)]
        command: device::DeviceCommand,
    },
    /// Manage Hoist itself
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    System {
        #[command(subcommand)]
        command: system::SystemCommand,
    },
    /// Run a test cluster on this machine, in network namespaces
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Lab {
        #[command(subcommand)]
        command: lab::LabCommand,
    },
    /// Manage contexts: named daemons to connect to
    #[command(display_order = 5, subcommand_required = true, arg_required_else_help = true)]
    Context {
        #[command(subcommand)]
        command: context::ContextCommand,
    },
    /// Open the dashboard in a browser
    #[command(display_order = 5)]
    Dashboard(dashboard::DashboardArgs),
    /// Show information about the daemon
    #[command(display_order = 5)]
    Info(system::InfoArgs),
    /// Show the versions of the client and the daemon
    #[command(display_order = 5)]
    Version(system::VersionArgs),
    /// Show events of the daemon as they happen
    #[command(display_order = 5)]
    Events(system::EventsArgs),
    /// Show what has happened on all nodes, and why
    #[command(display_order = 5)]
    Timeline(timeline::TimelineArgs),
    /// Submit a batch script, with Slurm's options
    #[command(display_order = 5, hide = true, disable_help_flag = true)]
    Sbatch(job::SlurmArgs),
    /// Run a command as a job, with Slurm's options
    #[command(display_order = 5, hide = true, disable_help_flag = true)]
    Srun(job::SlurmArgs),
    /// Start a shell or a command as a job, with Slurm's options
    #[command(display_order = 5, hide = true, disable_help_flag = true)]
    Salloc(job::SlurmArgs),
    /// List jobs as Slurm does
    #[command(display_order = 5, hide = true, disable_help_flag = true)]
    Squeue(job::SlurmArgs),
    /// List nodes as Slurm does
    #[command(display_order = 5, hide = true, disable_help_flag = true)]
    Sinfo(job::SlurmArgs),
    /// Cancel jobs as Slurm does
    #[command(display_order = 5, hide = true, disable_help_flag = true)]
    Scancel(job::SlurmArgs),
    /// List finished jobs as Slurm does
    #[command(display_order = 5, hide = true, disable_help_flag = true)]
    Sacct(job::SlurmArgs),
    /// List projects as Slurm does its accounts
    #[command(display_order = 5, hide = true, disable_help_flag = true)]
    Sacctmgr(job::SlurmArgs),
    /// List projects and their shares as Slurm does
    #[command(display_order = 5, hide = true, disable_help_flag = true)]
    Sshare(job::SlurmArgs),
    /// Show how much of its resources a job has used, as Slurm's seff does
    #[command(display_order = 5, hide = true, disable_help_flag = true)]
    Seff(job::SlurmArgs),
    /// Show and change jobs as Slurm does
    #[command(display_order = 5, hide = true, disable_help_flag = true)]
    Scontrol(job::SlurmArgs),
    /// Copy projects, containers, images and volumes from Docker or Podman
    #[command(display_order = 6)]
    Migrate(migrate::MigrateArgs),
    /// Run the daemon
    #[command(display_order = 6)]
    Daemon(Box<DaemonFlags>),
    /// Run an OCI runtime command: create, start, state, kill, delete, …
    #[command(display_order = 6, disable_help_flag = true)]
    Oci(PassthroughArgs),
    /// Run containers as Apptainer does: without a daemon, and as the current user
    #[command(display_order = 5, disable_help_flag = true)]
    Apptainer(PassthroughArgs),
    /// Run a command that may change the files of all users in your containers
    #[command(display_order = 5)]
    Unshare(UnshareArgs),
    /// Print a completion script for a shell
    #[command(display_order = 6)]
    Completion(CompletionArgs),
}

#[derive(Debug, Args)]
#[command(
    after_help = "Files that a container without root gives to another user belong to one of your subordinate ids outside.
This command makes you root over these ids, and over your own files.

Examples:
  hoist unshare rm -rf data         remove a directory that a database has written to
  hoist unshare chown -R 0:0 data   make its files your own"
)]
pub struct UnshareArgs {
    /// Command and its arguments [default: your shell]
    #[arg(value_name = "COMMAND [ARG]", trailing_var_arg = true, allow_hyphen_values = true)]
    pub words: Vec<OsString>,
}

// Arguments that are passed on unchanged to another command line: the OCI runtime's or Apptainer's.
#[derive(Debug, Args)]
pub struct PassthroughArgs {
    #[arg(value_name = "ARG", trailing_var_arg = true, allow_hyphen_values = true)]
    pub args: Vec<OsString>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist completion bash > /etc/bash_completion.d/hoist")]
pub struct CompletionArgs {
    #[arg(value_name = "SHELL")]
    pub shell: clap_complete::Shell,
}

// `--format` for lists.
#[derive(Debug, Clone, Default, Args)]
pub struct ListFormat {
    /// Output format: table, json, 'table TEMPLATE' or a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}

/// How progress is shown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum ProgressMode {
    // An empty variable counts as unset.
    #[default]
    #[value(alias = "")]
    Auto,
    Tty,
    Plain,
    Json,
    #[value(alias = "none")]
    Quiet,
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::Cli;

    /// Without this rule, `--detach web` would parse `web` as the flag's value.
    #[test]
    fn flags_with_optional_values_require_an_equals_sign() {
        let mut root = Cli::command();
        root.build();
        let mut open = vec![root];
        let (mut wrong, mut seen) = (Vec::new(), 0);
        while let Some(command) = open.pop() {
            for flag in command.get_arguments().filter(|arg| !arg.is_positional()) {
                let is_optional =
                    flag.get_num_args().is_some_and(|count| count.min_values() == 0 && count.takes_values());
                seen += usize::from(is_optional);
                if is_optional && !flag.is_require_equals_set() {
                    wrong.push(format!("{} {}", command.get_bin_name().unwrap_or_default(), flag.get_id()));
                }
            }
            open.extend(command.get_subcommands().cloned());
        }
        assert!(seen > 10, "only {seen} flags with an optional value found");
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }

    #[test]
    fn short_flags_can_be_combined() {
        for line in [
            "run -it busybox sh",
            "run -ti --rm busybox sh",
            "run -dit busybox",
            "exec -it web sh",
            "exec -ti -u 0 web sh",
            "exec -dt web sh",
            "start -ai web",
            "create -it busybox sh",
            "job run -it busybox sh",
            "job exec -it 12 sh",
            "service create -dt busybox",
            "stack rm -d web",
        ] {
            let words = std::iter::once("hoist").chain(line.split(' '));
            if let Err(error) = Cli::try_parse_from(words) {
                panic!("{line}: {error}");
            }
        }
    }
}
