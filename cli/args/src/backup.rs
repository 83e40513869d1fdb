//! `hoist backup`

use clap::{Args, Subcommand};

use crate::ListFormat;

#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Manage the places where backups are stored
    #[command(
        subcommand_required = true,
        arg_required_else_help = true,
        after_help = "Example:\n  hoist backup target ls"
    )]
    Target {
        #[command(subcommand)]
        command: TargetCommand,
    },
    /// Back up a volume, a service or a project now
    Run(BackupRunArgs),
    /// List backups
    #[command(visible_alias = "list")]
    Ls(BackupLsArgs),
    /// Read and verify all data of targets
    Check(BackupCheckArgs),
    /// Restore a volume, a service or a project
    Restore(BackupRestoreArgs),
    /// Start a service on a copy of its backup, apart from all else
    Drill(BackupDrillArgs),
    /// List the backups, restores, drills and checks in progress
    Ps(BackupPsArgs),
    /// Cancel backups, restores, drills or checks
    Cancel(BackupCancelArgs),
}

#[derive(Debug, Subcommand)]
pub enum TargetCommand {
    /// Create a repository and print its key, or add one that exists
    Add(TargetAddArgs),
    /// List targets
    #[command(visible_alias = "list")]
    Ls(TargetLsArgs),
    /// Print the key of a target
    Key(TargetKeyArgs),
    /// Forget targets and their keys; the backups stay
    #[command(visible_alias = "remove")]
    Rm(TargetRmArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "For S3, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; the cluster stores them.

Examples:
  hoist backup target add offsite s3://HOST/BUCKET >offsite.key
  hoist backup target add offsite /mnt/backups --key-stdin <offsite.key")]
pub struct TargetAddArgs {
    pub name: String,
    /// An absolute path, ssh://USER@HOST/PATH or s3://HOST/BUCKET
    pub address: String,
    /// Read the key of an existing repository from standard input
    #[arg(long)]
    pub key_stdin: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup target ls --format json")]
pub struct TargetLsArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Show names only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup target rm offsite")]
pub struct TargetRmArgs {
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup target key offsite >offsite.key")]
pub struct TargetKeyArgs {
    pub name: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup run shop_data")]
pub struct BackupRunArgs {
    /// A volume, a service or a project
    pub volume: String,
    /// Target [default: that of the policy, or the only one]
    #[arg(long, value_name = "NAME")]
    pub to: Option<String>,
    /// Take it as good although it is empty or has shrunk sharply
    #[arg(long)]
    pub accept: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup ls shop_data")]
pub struct BackupLsArgs {
    /// Show only the backups of this volume, service or project
    pub volume: Option<String>,
    /// Show only the backups in this target
    #[arg(long, value_name = "NAME")]
    pub from: Option<String>,
    #[command(flatten)]
    pub format: ListFormat,
    /// Show ids only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup check offsite")]
pub struct BackupCheckArgs {
    /// Targets [default: all]
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup restore shop_data --at 24h --as yesterday")]
pub struct BackupRestoreArgs {
    /// A volume, a service, a project, or the id of a backup
    pub volume: String,
    /// Take the last backup before this time or age
    #[arg(long, value_name = "TIME")]
    pub at: Option<String>,
    /// Restore into a new volume of this name
    #[arg(long = "as", value_name = "NAME")]
    pub name: Option<String>,
    /// Search only this target
    #[arg(long, value_name = "NAME")]
    pub from: Option<String>,
    /// Node for data that no running node has [default: the leader]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Take a backup that this cluster has made, as "backup ls" names it
    #[arg(long, value_name = "ID")]
    pub origin: Option<String>,
    /// Leave out what the volume's services have written elsewhere
    #[arg(long)]
    pub only: bool,
    /// Keep the files that can be read from a damaged backup
    #[arg(long, requires = "name")]
    pub salvage: bool,
    /// Stop the data's services after the download, and start them again with the restored data
    #[arg(long, conflicts_with = "name")]
    pub restart: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup drill shop_db --command 'psql -c \"table orders limit 1\"'")]
pub struct BackupDrillArgs {
    pub service: String,
    /// Shell command that must succeed [default: the health check]
    #[arg(long, value_name = "COMMAND")]
    pub command: Option<String>,
    /// How long the container may take for that [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = hoist_proto::unit::parse_duration)]
    pub timeout: Option<std::time::Duration>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup ps --all")]
pub struct BackupPsArgs {
    /// Also show the last 100 that have ended
    #[arg(short, long)]
    pub all: bool,
    #[command(flatten)]
    pub format: ListFormat,
    /// Show ids only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup cancel shop_data")]
pub struct BackupCancelArgs {
    /// Ids or subjects, as "backup ps" shows them
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
}
