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
    /// Back a volume up now
    Run(BackupRunArgs),
    /// List backups
    #[command(visible_alias = "list")]
    Ls(BackupLsArgs),
    /// Read and verify all data of targets
    Check(BackupCheckArgs),
    /// Restore a volume
    Restore(BackupRestoreArgs),
}

#[derive(Debug, Subcommand)]
pub enum TargetCommand {
    /// Create a repository and print its key, or add one that exists
    Add(TargetAddArgs),
    /// List targets
    #[command(visible_alias = "list")]
    Ls(TargetLsArgs),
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
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup run shop_data")]
pub struct BackupRunArgs {
    pub volume: String,
    /// Target [default: the volume's own, or the only one]
    #[arg(long, value_name = "NAME")]
    pub to: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist backup ls shop_data")]
pub struct BackupLsArgs {
    /// Show only the backups of this volume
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
    /// Node for a volume that does not exist [default: the leader]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
}
