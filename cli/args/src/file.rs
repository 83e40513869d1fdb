//! Commands for secrets and configs, which work alike.

use clap::{Args, Subcommand};

use super::ListFormat;

// `hoist secret …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum SecretCommand {
    /// Create a secret from a file or standard input
    Create(SecretCreateArgs),
    /// Show details of secrets, without their contents
    Inspect(InspectArgs),
    /// List secrets
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// Remove secrets
    #[command(visible_alias = "remove")]
    Rm(RmArgs),
    /// Replace the contents, and update the services that use them
    Update(UpdateArgs),
}

// `hoist config …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum ConfigCommand {
    /// Create a config from a file or standard input
    Create(CreateArgs),
    /// Show details of configs
    Inspect(InspectArgs),
    /// List configs
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// Remove configs
    #[command(visible_alias = "remove")]
    Rm(RmArgs),
    /// Replace the contents, and update the services that use them
    Update(UpdateArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  printf s3cret | hoist secret create key -")]
pub struct SecretCreateArgs {
    /// Secret driver that provides the contents
    #[arg(short, long, value_name = "DRIVER")]
    pub driver: Option<String>,
    #[command(flatten)]
    pub plain: CreateArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist config create nginx.conf ./nginx.conf")]
pub struct CreateArgs {
    /// Add a label
    #[arg(short, long = "label", value_name = "KEY[=VALUE]")]
    pub labels: Vec<String>,
    /// Template driver that expands the contents in each task: golang
    #[arg(long, value_name = "DRIVER")]
    pub template_driver: Option<String>,
    #[arg(value_name = "NAME")]
    pub name: String,
    /// File with the contents; - is standard input
    #[arg(value_name = "FILE")]
    pub file: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist secret update key ./new-key")]
pub struct UpdateArgs {
    /// Exit immediately instead of waiting until the services are updated
    #[arg(short, long)]
    pub detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
    #[arg(value_name = "NAME")]
    pub name: String,
    /// File with the new contents; - is standard input
    #[arg(value_name = "FILE")]
    pub file: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist secret inspect --pretty key")]
pub struct InspectArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Print in a readable format instead of JSON
    #[arg(long)]
    pub pretty: bool,
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist secret ls --filter name=key")]
pub struct LsArgs {
    /// Filter by a condition on id, label or name
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    #[command(flatten)]
    pub format: ListFormat,
    /// Show ids only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist secret rm key")]
pub struct RmArgs {
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
}
