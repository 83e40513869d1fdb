//! Commands for volumes.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::ListFormat;

// `hoist volume …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum VolumeCommand {
    /// Create a volume
    Create(CreateArgs),
    /// Write a volume's files as a tar archive
    Export(ExportArgs),
    /// Let services start empty, without data that is missing or lost
    Forget(ForgetArgs),
    /// Create a volume from a tar archive
    Import(ImportArgs),
    /// Show details of volumes
    Inspect(InspectArgs),
    /// List volumes
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// Move a volume and its services to another node
    Move(MoveArgs),
    /// Remove unused volumes
    Prune(PruneArgs),
    /// Remove volumes
    #[command(visible_alias = "remove")]
    Rm(RmArgs),
    /// Bring back a volume that `down --volumes` has deleted, or that a copy has replaced
    Undelete(UndeleteArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist volume create data
  hoist volume create -o type=nfs -o o=addr=10.0.0.5,rw -o device=:/srv shared")]
pub struct CreateArgs {
    /// Volume driver
    #[arg(short, long, value_name = "NAME", default_value = "local")]
    pub driver: String,
    /// Add a label
    #[arg(long = "label", value_name = "KEY[=VALUE]")]
    pub labels: Vec<String>,
    /// Driver option
    #[arg(short, long = "opt", value_name = "KEY=VALUE")]
    pub opts: Vec<String>,
    /// Name of the volume, as in old versions of Docker
    #[arg(long = "name", value_name = "NAME", hide = true)]
    pub old_name: Option<String>,
    /// Name of the volume [default: a random one]
    #[arg(value_name = "VOLUME")]
    pub name: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist volume inspect -f '{{.Mountpoint}}' data")]
pub struct InspectArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    #[arg(value_name = "VOLUME", required = true)]
    pub volumes: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist volume ls -q --filter dangling=true")]
pub struct LsArgs {
    /// List the volumes of all nodes of the cluster, not only of this machine
    #[arg(long)]
    pub all_nodes: bool,
    /// List the deleted volumes that can be brought back, on all nodes
    #[arg(long, conflicts_with = "filters")]
    pub deleted: bool,
    /// Filter by a condition, such as dangling=true, name=TEXT, label=KEY
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    #[command(flatten)]
    pub format: ListFormat,
    /// Show names only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist volume prune -a")]
pub struct PruneArgs {
    /// Remove all unused volumes, not only anonymous ones
    #[arg(short, long)]
    pub all: bool,
    /// Remove only what matches a condition, such as label=KEY
    #[arg(long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist volume rm data")]
pub struct RmArgs {
    /// Remove volumes even if a service or job needs them, and ignore those that do not exist
    #[arg(short, long)]
    pub force: bool,
    #[arg(value_name = "VOLUME", required = true)]
    pub volumes: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist volume export shop_data >data.tar")]
pub struct ExportArgs {
    /// Write to this file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    pub volume: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist volume import shop_data <data.tar")]
pub struct ImportArgs {
    /// Read from this file instead of standard input
    #[arg(short, long, value_name = "FILE")]
    pub input: Option<PathBuf>,
    pub volume: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist volume move shop_data w2")]
pub struct MoveArgs {
    pub volume: String,
    pub node: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  hoist volume forget shop_data\n  hoist volume forget --node w2 /srv/uploads")]
pub struct ForgetArgs {
    /// Only on this node, and even if the path or the anonymous volume is still there
    #[arg(long)]
    pub node: Option<String>,
    /// A volume, or a path of the host, as `hoist compose data` shows it
    #[arg(value_name = "SOURCE", required = true)]
    pub sources: Vec<String>,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  hoist volume undelete shop_data\n  hoist volume undelete shop_data --as yesterday\n  hoist volume undelete shop_data --replace"
)]
pub struct UndeleteArgs {
    /// Give it this name instead of its own
    #[arg(long = "as", value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub new_name: Option<String>,
    /// Exchange its files for those of the existing volume, which can be brought back in turn
    #[arg(long, conflicts_with = "new_name")]
    pub replace: bool,
    /// Its name, or its id in `hoist volume ls --deleted`
    #[arg(value_name = "DELETED")]
    pub name: String,
}
