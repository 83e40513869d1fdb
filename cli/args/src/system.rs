//! Commands for the daemon as a whole, and for objects of any kind.

use clap::{Args, Subcommand, ValueEnum};

use super::ListFormat;

// `hoist system …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum SystemCommand {
    /// Check whether this machine can run containers, and what needs attention
    #[command(after_help = "Examples:\n  hoist system check\n  hoist system check --strict --format json")]
    Check {
        #[command(flatten)]
        format: ListFormat,
        /// Also exit with 1 for an alert or a warning, and with 3 if something is unknown
        #[arg(long)]
        strict: bool,
    },
    /// Show disk usage
    Df(DfArgs),
    /// Show events of the daemon as they happen
    Events(EventsArgs),
    /// Show information about the daemon
    Info(InfoArgs),
    /// Remove unused data
    Prune(PruneArgs),
    /// Connect standard input and output to the daemon's socket
    #[command(hide = true)]
    DialStdio {
        /// Select the socket as the commands for the job queue do
        #[arg(long)]
        queue: bool,
        /// If no daemon is running, fail without a message instead of starting one
        #[arg(long, env = "HOIST_DIAL_NO_START")]
        no_start: bool,
    },
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist system df -v")]
pub struct DfArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Show details of every image, container and volume
    #[arg(short, long)]
    pub verbose: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist events --since 10m --until 0s
  hoist events --filter type=container --format '{{.Action}} {{.Actor.Attributes.name}}'")]
pub struct EventsArgs {
    /// Filter by a condition, such as type=container, event=die, container=NAME
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    /// Output format: json or a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Show events since a time, such as 2026-01-02T13:23:37Z, or an age, such as 42m
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show events until a time or an age, then exit
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist info -f '{{.CgroupVersion}}'")]
pub struct InfoArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist version -f '{{.Server.Version}}'")]
pub struct VersionArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist system prune -a --volumes")]
pub struct PruneArgs {
    /// Remove all images that no container uses, not only those without a name
    #[arg(short, long)]
    pub all: bool,
    /// Remove only what matches a condition, such as until=24h or label=KEY
    #[arg(long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
    /// Also remove unused anonymous volumes
    #[arg(long)]
    pub volumes: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist inspect web
  hoist inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' web
  hoist inspect --type volume data")]
pub struct InspectArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Show the sizes of containers' file systems
    #[arg(short, long)]
    pub size: bool,
    /// Inspect only objects of this kind
    #[arg(long = "type", value_name = "KIND")]
    pub kind: Option<ObjectKind>,
    #[arg(value_name = "NAME|ID", required = true)]
    pub names: Vec<String>,
}

/// The values of `inspect --type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ObjectKind {
    Container,
    Image,
    Network,
    Volume,
    Service,
    Task,
    Node,
    Plugin,
    Secret,
    Config,
}
