//! Commands for stacks.

use std::path::PathBuf;

use clap::{ArgAction, Args, Subcommand, ValueEnum};

use super::{ListFormat, service::TaskListFlags};

// `hoist stack …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum StackCommand {
    /// Print the merged and interpolated compose files
    Config(ConfigArgs),
    /// Deploy a new stack or update an existing one
    #[command(visible_alias = "up")]
    Deploy(DeployArgs),
    /// List stacks
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// List the tasks of a stack
    Ps(PsArgs),
    /// Remove stacks
    #[command(visible_aliases = ["remove", "down"])]
    Rm(RmArgs),
    /// List the services of a stack
    Services(ServicesArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist stack config -c compose.yaml")]
pub struct ConfigArgs {
    /// Compose file; - is standard input
    #[arg(short, long = "compose-file", value_name = "FILE", value_delimiter = ',')]
    pub compose_files: Vec<PathBuf>,
    /// Do not interpolate variables
    #[arg(long)]
    pub skip_interpolation: bool,
}

/// When to resolve an image name to a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ResolveImageMode {
    Always,
    /// Only if the service's image has changed
    Changed,
    Never,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist stack deploy -c compose.yaml --prune shop")]
pub struct DeployArgs {
    /// Compose file; - is standard input [default: the one in this directory]
    #[arg(short, long = "compose-file", value_name = "FILE", value_delimiter = ',')]
    pub compose_files: Vec<PathBuf>,
    /// Exit immediately; --detach=false waits until all services have converged
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true",
        default_missing_value = "true", action = ArgAction::Set)]
    pub detach: bool,
    /// Remove services that are no longer in the compose files
    #[arg(long)]
    pub prune: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
    /// When to query the registries for image digests
    #[arg(long, value_enum, value_name = "WHEN", default_value = "always")]
    pub resolve_image: ResolveImageMode,
    /// Send your registry credentials to the nodes
    #[arg(long)]
    pub with_registry_auth: bool,
    #[arg(value_name = "STACK")]
    pub stack: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist stack ls --format '{{.Name}}'")]
pub struct LsArgs {
    #[command(flatten)]
    pub format: ListFormat,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist stack ps --filter desired-state=running shop")]
pub struct PsArgs {
    #[command(flatten)]
    pub list: TaskListFlags,
    #[arg(value_name = "STACK")]
    pub stack: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist stack rm shop")]
pub struct RmArgs {
    /// Exit immediately; --detach=false waits until everything is removed
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true",
        default_missing_value = "true", action = ArgAction::Set)]
    pub detach: bool,
    #[arg(value_name = "STACK", required = true)]
    pub stacks: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist stack services shop")]
pub struct ServicesArgs {
    /// Filter by a condition on id, label, mode or name
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    #[command(flatten)]
    pub format: ListFormat,
    /// Show ids only
    #[arg(short, long)]
    pub quiet: bool,
    #[arg(value_name = "STACK")]
    pub stack: String,
}
