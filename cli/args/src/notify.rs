//! `hoist notify`

use clap::{Args, Subcommand};

use crate::ListFormat;

#[derive(Debug, Subcommand)]
pub enum NotifyCommand {
    /// Add a channel, or replace the one of this name
    Add(NotifyAddArgs),
    /// List channels, without their addresses
    #[command(visible_alias = "list")]
    Ls(NotifyLsArgs),
    /// Remove channels
    #[command(visible_alias = "remove", after_help = "Example:\n  hoist notify rm ops")]
    Rm(NotifyNamesArgs),
    /// Send a test message to channels
    #[command(after_help = "Example:\n  hoist notify test ops")]
    Test(NotifyNamesArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist notify add ops https://ntfy.example/ops --format ntfy --on failed,node
  hoist notify add admins mailto:admins@example.com
  hoist notify add chat - --format slack <webhook.txt")]
pub struct NotifyAddArgs {
    /// Name of the channel
    pub name: String,
    /// URL or mailto:ADDRESS; - reads it from standard input
    pub address: String,
    /// Topics, separated by commas [default: all but job]
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', value_parser = ["failed", "node", "backup", "certificate", "disk", "update", "job"])]
    pub on: Vec<String>,
    /// Format of the messages [default: by the address, or else json]
    #[arg(long, value_name = "FORMAT", value_parser = ["json", "slack", "ntfy", "mail"])]
    pub format: Option<String>,
    /// URL to request every minute, for a monitor that notices when the requests stop
    #[arg(long, value_name = "URL")]
    pub heartbeat: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist notify ls --format json")]
pub struct NotifyLsArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Show names only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
pub struct NotifyNamesArgs {
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
}
