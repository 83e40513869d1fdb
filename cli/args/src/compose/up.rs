//! The flags of the commands that create, update and remove a project's containers.

use clap::{Args, ValueEnum};
use hoist_proto::spec::PullPolicy;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist up                               run all services; Ctrl-C stops them
  hoist up -d --wait                     run in the background; return when all are healthy
  hoist up --scale worker=3 web worker   run two services, one of them in three containers
  hoist up --dry-run                     show what would change, and why")]
pub struct UpArgs {
    /// Services to start, with their dependencies [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    #[command(flatten)]
    pub make: ContainerCreationArgs,
    /// Run in the background.
    #[arg(short, long, conflicts_with_all = ["abort_on_container_exit", "abort_on_container_failure", "attach", "attach_dependencies"])]
    pub detach: bool,
    /// Run in the background, and wait until the services are running and healthy.
    #[arg(long, conflicts_with_all = ["abort_on_container_exit", "abort_on_container_failure"])]
    pub wait: bool,
    /// Maximum number of seconds to wait.
    #[arg(long, value_name = "SECONDS")]
    pub wait_timeout: Option<u64>,
    /// Do not start the services that these depend on.
    #[arg(long)]
    pub no_deps: bool,
    /// Create the containers without starting them.
    #[arg(long, conflicts_with = "abort_on_container_exit")]
    pub no_start: bool,
    /// Also recreate the containers of services that these depend on.
    #[arg(long, conflicts_with = "no_recreate")]
    pub always_recreate_deps: bool,
    /// Recreate anonymous volumes instead of keeping the data of the previous containers.
    #[arg(short = 'V', long)]
    pub renew_anon_volumes: bool,
    /// Stop all containers if any container stops.
    #[arg(long)]
    pub abort_on_container_exit: bool,
    /// Stop all containers if any container exits with an error.
    #[arg(long)]
    pub abort_on_container_failure: bool,
    /// Exit with the exit code of this service; all containers stop when its container does.
    #[arg(long, value_name = "SERVICE", conflicts_with = "detach")]
    pub exit_code_from: Option<String>,
    /// Show only the output of these services.
    #[arg(long, value_name = "SERVICE")]
    pub attach: Vec<String>,
    /// Also show the output of services that these depend on.
    #[arg(long, conflicts_with = "attach")]
    pub attach_dependencies: bool,
    /// Do not show the output of these services.
    #[arg(long, value_name = "SERVICE")]
    pub no_attach: Vec<String>,
    /// Print without colours.
    #[arg(long)]
    pub no_color: bool,
    /// Do not print the container's name in front of each line.
    #[arg(long)]
    pub no_log_prefix: bool,
    /// Show timestamps.
    #[arg(long)]
    pub timestamps: bool,
    /// Seconds to wait for containers to stop before killing them.
    #[arg(short, long, value_name = "SECONDS")]
    pub timeout: Option<u64>,
    /// Rebuild and update services when their source files change.
    #[arg(short, long)]
    pub watch: bool,
    /// Enable interactive shortcuts while attached.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub menu: Option<bool>,
}

/// The flags that `up` and `create` share.
#[derive(Debug, Clone, Default, Args)]
pub struct ContainerCreationArgs {
    /// Build images before starting containers.
    #[arg(long, conflicts_with = "no_build")]
    pub build: bool,
    /// Do not build images, even if they are missing.
    #[arg(long)]
    pub no_build: bool,
    /// Recreate containers even if their configuration and image have not changed.
    #[arg(long, conflicts_with = "no_recreate")]
    pub force_recreate: bool,
    /// Keep existing containers even if their configuration or image has changed.
    #[arg(long)]
    pub no_recreate: bool,
    /// When to pull images; policy follows each service's pull_policy, and build builds those that can be built.
    #[arg(long, value_enum, default_value = "policy")]
    pub pull: PullChoice,
    /// Suppress the pull output.
    #[arg(long)]
    pub quiet_pull: bool,
    /// Suppress the build output.
    #[arg(long)]
    pub quiet_build: bool,
    /// Remove containers of services that are not in the compose file.
    #[arg(long)]
    pub remove_orphans: bool,
    /// Number of containers of a service.
    #[arg(long, value_name = "SERVICE=NUMBER", value_parser = parse_scale)]
    pub scale: Vec<(String, u32)>,
    /// Assume yes as the answer to all questions, and recreate volumes whose driver or driver_opts have changed.
    #[arg(short, long)]
    pub yes: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum PullChoice {
    #[default]
    Policy,
    Always,
    Missing,
    Never,
    Build,
}

impl PullChoice {
    /// Returns the policy that overrides those of the services, if any.
    pub fn policy(self) -> Option<PullPolicy> {
        match self {
            Self::Policy | Self::Build => None,
            Self::Always => Some(PullPolicy::Always),
            Self::Missing => Some(PullPolicy::Missing),
            Self::Never => Some(PullPolicy::Never),
        }
    }
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose create --build web")]
pub struct CreateArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    #[command(flatten)]
    pub make: ContainerCreationArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  hoist down        keep named volumes\n  hoist down -v     remove them too")]
pub struct DownArgs {
    /// Services to remove [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Remove containers of services that are not in the compose file.
    #[arg(long)]
    pub remove_orphans: bool,
    /// Remove images used by services: `all`, or only `local` ones, which have no `image` name in the file.
    #[arg(long, value_enum, value_name = "WHICH")]
    pub rmi: Option<RmiChoice>,
    /// Seconds to wait for containers to stop before killing them.
    #[arg(short, long, value_name = "SECONDS")]
    pub timeout: Option<u64>,
    /// Also remove the named volumes in the file and anonymous volumes.
    #[arg(short, long, alias = "volume")]
    pub volumes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RmiChoice {
    Local,
    All,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose scale worker=3")]
pub struct ScaleArgs {
    /// Number of containers for each service.
    #[arg(value_name = "SERVICE=NUMBER", required = true, value_parser = parse_scale)]
    pub scale: Vec<(String, u32)>,
    /// Do not start the services that these depend on.
    #[arg(long)]
    pub no_deps: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist watch web")]
pub struct WatchArgs {
    /// Services [default: all].
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// Do not build and start the services before watching.
    #[arg(long)]
    pub no_up: bool,
    /// Remove dangling images after a rebuild.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = clap::ArgAction::Set)]
    pub prune: bool,
    /// Suppress the build output.
    #[arg(long)]
    pub quiet: bool,
}

/// Parses `SERVICE=NUMBER`.
pub fn parse_scale(text: &str) -> Result<(String, u32), String> {
    let (service, number) = text.split_once('=').ok_or("expected SERVICE=NUMBER")?;
    let number = number.parse().map_err(|_| format!("{number:?} is not a valid number of containers"))?;
    Ok((service.to_owned(), number))
}
