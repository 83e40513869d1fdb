//! Commands for registries.

use clap::{Args, Subcommand};

use crate::ListFormat;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum RegistryCommand {
    /// List the images that were pushed to the cluster
    #[command(visible_alias = "list")]
    Ls(RegistryLsArgs),
    /// Remove all but the newest tags of each repository, except those in use
    Prune(RegistryPruneArgs),
    /// Remove pushed images
    #[command(visible_alias = "remove")]
    Rm(RegistryRmArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist registry ls shop")]
pub struct RegistryLsArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Show whole digests
    #[arg(long)]
    pub no_trunc: bool,
    /// Show names only
    #[arg(short, long)]
    pub quiet: bool,
    /// Show only this project, or one of its repositories
    #[arg(value_name = "PROJECT")]
    pub within: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist registry prune --keep 10 --dry-run")]
pub struct RegistryPruneArgs {
    /// Only show what would be removed
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub format: ListFormat,
    /// Number of tags to keep in each repository
    #[arg(long, value_name = "N", default_value_t = 10)]
    pub keep: usize,
    /// Prune only this project, or one of its repositories
    #[arg(value_name = "PROJECT")]
    pub within: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist registry rm shop/web:1.3")]
pub struct RegistryRmArgs {
    /// Remove even what a service, a kept revision or a job uses
    #[arg(short, long)]
    pub force: bool,
    /// REPOSITORY:TAG or REPOSITORY@DIGEST
    #[arg(value_name = "PUSHED", required = true)]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  pass show registry | hoist login -u me --password-stdin registry.example.com")]
pub struct LoginArgs {
    /// Password or access token; other users of this machine can see it, so prefer --password-stdin
    #[arg(short, long, value_name = "TEXT")]
    pub password: Option<String>,
    /// Read the password from standard input
    #[arg(long, conflicts_with = "password")]
    pub password_stdin: bool,
    /// User name
    #[arg(short, long, value_name = "NAME")]
    pub username: Option<String>,
    /// Registry [default: Docker Hub]
    #[arg(value_name = "SERVER")]
    pub server: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist logout registry.example.com")]
pub struct LogoutArgs {
    /// Registry [default: Docker Hub]
    #[arg(value_name = "SERVER")]
    pub server: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist search --filter is-official=true nginx")]
pub struct SearchArgs {
    /// Filter by a condition, such as is-official=true or stars=3
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    /// Output format: table, json, 'table TEMPLATE' or a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Maximum number of results
    #[arg(long, value_name = "N")]
    pub limit: Option<u32>,
    /// Do not truncate descriptions
    #[arg(long)]
    pub no_trunc: bool,
    #[arg(value_name = "TERM")]
    pub term: String,
}
