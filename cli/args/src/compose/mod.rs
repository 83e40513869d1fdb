//! The subcommands of `hoist compose` and their flags, with the names and meanings of Docker Compose's.

mod container;
mod project;
mod publish;
mod up;

use std::path::PathBuf;

use clap::{ArgAction, Args, Subcommand, ValueEnum};

use crate::build::BuilderChoice;

pub use self::{container::*, project::*, publish::*, up::*};

/// Run a compose file: create and start its services
#[derive(Debug, Args)]
pub struct UpCommand {
    #[command(flatten)]
    pub project: ProjectArgs,
    #[command(flatten, next_help_heading = None)]
    pub up: UpArgs,
}

/// Stop and remove the containers and networks that `up` created
#[derive(Debug, Args)]
pub struct DownCommand {
    #[command(flatten)]
    pub project: ProjectArgs,
    #[command(flatten, next_help_heading = None)]
    pub down: DownArgs,
}

/// Rebuild and update services when their source files change
#[derive(Debug, Args)]
pub struct WatchCommand {
    #[command(flatten)]
    pub project: ProjectArgs,
    #[command(flatten, next_help_heading = None)]
    pub watch: WatchArgs,
}

#[derive(Debug, Subcommand)]
pub enum ComposeCommand {
    /// Attach this terminal to a service's running container.
    Attach(AttachArgs),
    /// Build or rebuild services.
    Build(BuildArgs),
    /// Create an image from the changes to a service's container.
    Commit(CommitArgs),
    /// Validate the compose files and print the resolved configuration.
    #[command(alias = "convert")]
    Config(ConfigArgs),
    /// Copy files between a service's container and the local file system.
    Cp(CpArgs),
    /// Create containers for services without starting them.
    Create(CreateArgs),
    /// Show where everything is that the project's services have written, and whether it is backed up.
    Data(DataArgs),
    /// Stop and remove containers and networks.
    Down(DownArgs),
    /// Show events of the project's containers as they happen.
    Events(EventsArgs),
    /// Run a command in a service's running container.
    Exec(ExecArgs),
    /// Export the file system of a service's container as a tar archive.
    Export(ExportArgs),
    /// List the revisions of the project.
    History(HistoryArgs),
    /// List the images that the project's containers use.
    Images(ImagesArgs),
    /// Send a signal to the containers of services.
    Kill(KillArgs),
    /// Show the logs of services.
    Logs(LogsArgs),
    /// List projects.
    Ls(LsArgs),
    /// Pause services.
    #[command(after_help = "Example:\n  hoist compose pause web")]
    Pause(ServicesArgs),
    /// Print the host address and port of a service's published port.
    Port(PortArgs),
    /// List the project's containers.
    Ps(PsArgs),
    /// Publish the project to a registry, for `-f oci://NAME`.
    Publish(PublishArgs),
    /// Pull the images of services.
    Pull(PullArgs),
    /// Push the images of services.
    Push(PushArgs),
    /// Restart the containers of services.
    Restart(RestartArgs),
    /// Return the project to an earlier revision: its images, files and settings.
    Rollback(RollbackArgs),
    /// Remove the stopped containers of services.
    Rm(RmArgs),
    /// Run a one-off command in a new container for a service.
    Run(RunArgs),
    /// Set the number of containers of services.
    Scale(ScaleArgs),
    /// Start stopped services.
    Start(StartArgs),
    /// Show a live stream of the containers' resource usage.
    Stats(StatsArgs),
    /// Stop services without removing their containers.
    Stop(StopArgs),
    /// Show the running processes of services.
    #[command(after_help = "Example:\n  hoist compose top web")]
    Top(ServicesArgs),
    /// Unpause services.
    #[command(after_help = "Example:\n  hoist compose unpause web")]
    Unpause(ServicesArgs),
    /// Create and start containers.
    Up(UpArgs),
    /// Show version information.
    Version(VersionArgs),
    /// List the project's volumes.
    Volumes(VolumesArgs),
    /// Wait until the containers of services stop, and exit with the last exit code.
    Wait(WaitArgs),
    /// Rebuild and update services when their source files change.
    Watch(WatchArgs),
}

/// For commands that take only names of services.
#[derive(Debug, Args)]
pub struct ServicesArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose build --build-arg VERSION=2 web")]
pub struct BuildArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Set a build argument (ARG); without a value, take it from the environment.
    #[arg(long = "build-arg", value_name = "NAME[=VALUE]")]
    pub build_args: Vec<String>,
    /// Check the Dockerfiles for problems without building.
    #[arg(long)]
    pub check: bool,
    #[command(flatten)]
    pub builder: BuilderChoice,
    /// Remove intermediate containers even if the build fails; this is always done.
    #[arg(long, hide = true)]
    pub force_rm: bool,
    /// Compress the build context; this has no effect.
    #[arg(long, hide = true)]
    pub compress: bool,
    /// Keep intermediate containers; this has no effect.
    #[arg(long, hide = true)]
    pub no_rm: bool,
    /// Memory limit for RUN steps.
    #[arg(short, long, value_name = "BYTES")]
    pub memory: Option<String>,
    /// Do not use the build cache.
    #[arg(long)]
    pub no_cache: bool,
    /// Print an equivalent file for `hoist bake`, without building.
    #[arg(long)]
    pub print: bool,
    /// Attach provenance attestations: true, or mode=min|max.
    #[arg(long, value_name = "PROVENANCE", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub provenance: Option<String>,
    /// Always check the registry for newer base images.
    #[arg(long)]
    pub pull: bool,
    /// Push the images to their registries.
    #[arg(long)]
    pub push: bool,
    /// Suppress the build output.
    #[arg(short, long)]
    pub quiet: bool,
    /// Attach an SBOM, the list of packages, to each image.
    #[arg(long, value_name = "SBOM", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub sbom: Option<String>,
    /// SSH agent socket or keys to expose to RUN --mount=type=ssh.
    #[arg(long, value_name = "default|ID[=SOCKET|KEY,...]")]
    pub ssh: Vec<String>,
    /// Also build the services that these depend on.
    #[arg(long)]
    pub with_dependencies: bool,
}

#[derive(Debug, Default, Args)]
#[command(after_help = "Examples:\n  hoist compose config --format json\n  hoist compose config --hash '*'")]
pub struct ConfigArgs {
    /// Print only these services and their dependencies.
    #[arg(value_name = "SERVICE")]
    pub only: Vec<String>,
    /// Output format [default: yaml; a table for --variables].
    #[arg(long, value_enum)]
    pub format: Option<ConfigFormat>,
    /// Print the environment that interpolation uses.
    #[arg(long)]
    pub environment: bool,
    /// Print the hash of services' configuration: names separated by commas, or `*` for all.
    #[arg(long, value_name = "SERVICES")]
    pub hash: Option<String>,
    /// Print the image names, one per line.
    #[arg(long)]
    pub images: bool,
    /// Print the model names, one per line.
    #[arg(long)]
    pub models: bool,
    /// Print the network names, one per line.
    #[arg(long)]
    pub networks: bool,
    /// Do not check that referenced services, networks and other objects are defined.
    #[arg(long)]
    pub no_consistency: bool,
    /// Do not read services' env files.
    #[arg(long)]
    pub no_env_resolution: bool,
    /// Do not interpolate variables.
    #[arg(long)]
    pub no_interpolate: bool,
    /// Do not normalize the configuration.
    #[arg(long)]
    pub no_normalize: bool,
    /// Do not resolve relative paths.
    #[arg(long)]
    pub no_path_resolution: bool,
    /// Write to a file instead of standard output.
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Print the profile names, one per line.
    #[arg(long)]
    pub profiles: bool,
    /// Only validate the files; print nothing.
    #[arg(short, long)]
    pub quiet: bool,
    /// Print the service names, one per line.
    #[arg(long)]
    pub services: bool,
    /// Print the variables used in the files, with their default values.
    #[arg(long)]
    pub variables: bool,
    /// Print the volume names, one per line.
    #[arg(long)]
    pub volumes: bool,
    /// Pin image names to digests.
    #[arg(long)]
    pub resolve_image_digests: bool,
    /// Print an override file that pins the images to digests.
    #[arg(long)]
    pub lock_image_digests: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum ConfigFormat {
    #[default]
    Yaml,
    Json,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose events --json web")]
pub struct EventsArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Print one JSON object per line.
    #[arg(long)]
    pub json: bool,
    /// Show events since a time, such as 2026-01-02T13:23:37Z, or an age, such as 42m.
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show events until a time or an age, then exit.
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose images web")]
pub struct ImagesArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Output format: `table`, `json` or a Go template.
    #[arg(long, default_value = "table")]
    pub format: String,
    /// Show ids only.
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose kill -s HUP web")]
pub struct KillArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Signal to send.
    #[arg(short, long, default_value = "SIGKILL")]
    pub signal: String,
    /// Remove containers of services that are not in the compose file.
    #[arg(long)]
    pub remove_orphans: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  hoist compose logs -f --tail 20 web\n  hoist compose logs --all --since 2d --grep timeout\n  \
    hoist compose logs --revision 7"
)]
pub struct LogsArgs {
    #[command(flatten)]
    pub history: crate::service::LogHistoryArgs,
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Follow the output.
    #[arg(short, long)]
    pub follow: bool,
    /// Show only this container of the service; the first is 1.
    #[arg(long, value_name = "N")]
    pub index: Option<u32>,
    /// Print without colours.
    #[arg(long)]
    pub no_color: bool,
    /// Do not print the container's name in front of each line.
    #[arg(long)]
    pub no_log_prefix: bool,
    /// Show output since a time, such as 2026-01-02T13:23:37Z, or an age, such as 42m.
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show output before a time or an age.
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Number of lines to show from the end of each container's log.
    #[arg(short = 'n', long, default_value = "all", value_name = "LINES")]
    pub tail: String,
    /// Show timestamps.
    #[arg(short, long)]
    pub timestamps: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose data --format json")]
pub struct DataArgs {
    /// Output format: `table`, `json` or a Go template.
    #[arg(long, default_value = "table")]
    pub format: String,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  hoist compose history\n  hoist compose history 3\n  hoist compose history --format json"
)]
pub struct HistoryArgs {
    /// Number of a revision to show in detail.
    pub revision: Option<u64>,
    /// Output format: `table`, `json` or a Go template.
    #[arg(long, default_value = "table")]
    pub format: String,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  hoist compose rollback\n  hoist compose rollback --dry-run\n  hoist compose rollback --wait 3"
)]
pub struct RollbackArgs {
    /// Number of the revision; by default the last one that worked before the newest.
    pub revision: Option<u64>,
    /// Output format of `--dry-run`.
    #[arg(long, value_parser = ["text", "json"])]
    pub format: Option<String>,
    /// Wait until the services are running and healthy.
    #[arg(long)]
    pub wait: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose ls -a")]
pub struct LsArgs {
    /// Include stopped projects.
    #[arg(short, long)]
    pub all: bool,
    /// Filter by a condition: `name=PATTERN`.
    #[arg(long = "filter", value_name = "FILTER")]
    pub filters: Vec<String>,
    /// Output format: `table`, `json` or a Go template.
    #[arg(long, default_value = "table")]
    pub format: String,
    /// Show names only.
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose port web 80")]
pub struct PortArgs {
    pub service: String,
    /// Port in the container.
    pub private_port: u16,
    /// Protocol: tcp, udp or sctp.
    #[arg(long, default_value = "tcp")]
    pub protocol: String,
    /// Container of the service; the first is 1.
    #[arg(long, default_value_t = 1)]
    pub index: u32,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose ps -a")]
pub struct PsArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Include stopped containers and those created by `run`.
    #[arg(short, long)]
    pub all: bool,
    /// Filter by a condition: `status=STATUS`.
    #[arg(long = "filter", value_name = "FILTER")]
    pub filters: Vec<String>,
    /// Output format: `table`, `table TEMPLATE`, `json` or a Go template [default: table].
    #[arg(long)]
    pub format: Option<String>,
    /// Do not truncate ids and commands.
    #[arg(long)]
    pub no_trunc: bool,
    /// Include containers of services that are not in the compose file.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = ArgAction::Set)]
    pub orphans: bool,
    /// Show ids only.
    #[arg(short, long)]
    pub quiet: bool,
    /// Show service names only.
    #[arg(long = "services")]
    pub services_only: bool,
    /// Show only containers with this status.
    #[arg(long, value_enum, value_name = "STATUS")]
    pub status: Vec<ContainerStatus>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ContainerStatus {
    Created,
    Running,
    Paused,
    Restarting,
    Removing,
    Exited,
    Dead,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose pull --ignore-buildable")]
pub struct PullArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Skip images that can be built.
    #[arg(long)]
    pub ignore_buildable: bool,
    /// Pull what can be pulled, and ignore images that cannot.
    #[arg(long)]
    pub ignore_pull_failures: bool,
    /// Include the services that these depend on.
    #[arg(long)]
    pub include_deps: bool,
    /// Pull one image at a time.
    #[arg(long, hide = true)]
    pub no_parallel: bool,
    /// When to pull.
    #[arg(long, value_enum)]
    pub policy: Option<PullPolicyChoice>,
    /// Suppress progress output.
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PullPolicyChoice {
    Missing,
    Always,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose push web")]
pub struct PushArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Push what can be pushed, and ignore images that cannot.
    #[arg(long)]
    pub ignore_push_failures: bool,
    /// Include the services that these depend on.
    #[arg(long)]
    pub include_deps: bool,
    /// Suppress progress output.
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose restart web")]
pub struct RestartArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Do not restart services that depend on these.
    #[arg(long)]
    pub no_deps: bool,
    /// Seconds to wait for containers to stop before killing them.
    #[arg(short, long, value_name = "SECONDS")]
    pub timeout: Option<u64>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose rm -sv web")]
pub struct RmArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    pub force: bool,
    /// An option of Compose V1; this has no effect.
    #[arg(short, long, hide = true)]
    pub all: bool,
    /// Stop running containers first.
    #[arg(short, long)]
    pub stop: bool,
    /// Also remove anonymous volumes.
    #[arg(short, long)]
    pub volumes: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose start --wait web")]
pub struct StartArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Wait until the services are running and healthy.
    #[arg(long)]
    pub wait: bool,
    /// Maximum number of seconds to wait.
    #[arg(long, value_name = "SECONDS")]
    pub wait_timeout: Option<u64>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose stop web")]
pub struct StopArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Seconds to wait for containers to stop before killing them.
    #[arg(short, long, value_name = "SECONDS")]
    pub timeout: Option<u64>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose stats --no-stream")]
pub struct StatsArgs {
    /// Show only this service.
    #[arg(value_name = "SERVICE")]
    pub service: Option<String>,
    /// Include stopped containers.
    #[arg(short, long)]
    pub all: bool,
    /// Output format: `table`, `table TEMPLATE`, `json` or a Go template.
    #[arg(long, default_value = "table")]
    pub format: String,
    /// Print the current usage once and exit.
    #[arg(long)]
    pub no_stream: bool,
    /// Do not truncate ids.
    #[arg(long)]
    pub no_trunc: bool,
}

#[derive(Debug, Default, Args)]
#[command(after_help = "Example:\n  hoist compose version --short")]
pub struct VersionArgs {
    /// Output format: `pretty` or `json`.
    #[arg(short, long, default_value = "pretty")]
    pub format: String,
    /// Print only the version number.
    #[arg(long)]
    pub short: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose volumes -q")]
pub struct VolumesArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Output format: `table`, `json` or a Go template.
    #[arg(long, default_value = "table")]
    pub format: String,
    /// Show names only.
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose wait migrate")]
pub struct WaitArgs {
    #[arg(value_name = "SERVICE", required = true)]
    pub services: Vec<String>,
    /// Stop and remove the whole project when the first container stops.
    #[arg(long)]
    pub down_project: bool,
}
