//! `hoist buildx create`, `rm` and `stop`.

use std::path::PathBuf;

use clap::Args;

use crate::build::BuilderChoice;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist buildx create --name ci --use")]
pub struct BuildxCreateArgs {
    /// Name of the builder [default: a generated one]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Make it the current builder
    #[arg(long = "use")]
    pub select: bool,
    /// Mark it as running
    #[arg(long)]
    pub bootstrap: bool,
    /// Driver; only docker-container is accepted, and no container is needed for it
    #[arg(long, value_name = "DRIVER")]
    pub driver: Option<String>,
    /// Option of the driver; limits and networks other than host are refused, others get a warning
    #[arg(long = "driver-opt", value_name = "KEY=VALUE")]
    pub driver_options: Vec<String>,
    /// Name of the builder's only node; with it, an existing builder is updated
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Platforms to list for the builder
    #[arg(long = "platform", value_name = "PLATFORM", value_delimiter = ',')]
    pub platforms: Vec<String>,
    /// BuildKit's configuration; ignored with a warning
    #[arg(long, alias = "config", value_name = "FILE")]
    pub buildkitd_config: Option<PathBuf>,
    /// BuildKit's flags; ignored with a warning
    #[arg(long, value_name = "FLAGS", allow_hyphen_values = true)]
    pub buildkitd_flags: Option<String>,
    // Parsed only so that the error can explain why they are not supported.
    #[arg(long, hide = true)]
    pub append: bool,
    #[arg(long, hide = true)]
    pub leave: bool,
    /// Context or address of the daemon; it must be the current daemon
    #[arg(value_name = "CONTEXT|ENDPOINT")]
    pub endpoint: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist buildx rm ci")]
pub struct BuildxRmArgs {
    /// Remove all builders that are stopped or have not been used
    #[arg(long, conflicts_with = "names")]
    pub all_inactive: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
    /// Keep the daemon running; this is always done
    #[arg(long)]
    pub keep_daemon: bool,
    /// Keep the build cache; this is always done
    #[arg(long)]
    pub keep_state: bool,
    #[command(flatten)]
    pub builder: BuilderChoice,
    /// Builders to remove [default: the current one]
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist buildx stop ci")]
pub struct BuildxStopArgs {
    #[command(flatten)]
    pub builder: BuilderChoice,
    /// Builder to stop [default: the current one]
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
}
