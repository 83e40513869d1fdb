//! Commands for Docker's plugins, which are not supported: there are never any to list or change.

use std::ffi::OsString;

use clap::{Args, Subcommand};

use super::ListFormat;

// `hoist plugin …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum PluginCommand {
    /// Not supported: create a plugin
    Create(UnsupportedPluginArgs),
    /// Disable a plugin
    Disable(SinglePluginArgs),
    /// Enable a plugin
    Enable(SinglePluginArgs),
    /// Show details of plugins
    Inspect(InspectArgs),
    /// Not supported: install a plugin
    Install(UnsupportedPluginArgs),
    /// List plugins
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// Push a plugin to a registry
    Push(SinglePluginArgs),
    /// Remove plugins
    #[command(visible_alias = "remove")]
    Rm(PluginRmArgs),
    /// Change a plugin's settings
    Set(PluginSetArgs),
    /// Upgrade a plugin
    Upgrade(SinglePluginArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist plugin ls")]
pub struct LsArgs {
    /// Filter by a condition, such as enabled=true
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    #[command(flatten)]
    pub format: ListFormat,
    /// Do not truncate ids
    #[arg(long)]
    pub no_trunc: bool,
    /// Show ids only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    #[arg(value_name = "PLUGIN", required = true)]
    pub plugins: Vec<String>,
}

#[derive(Debug, Args)]
pub struct SinglePluginArgs {
    #[arg(value_name = "PLUGIN")]
    pub plugin: String,
}

#[derive(Debug, Args)]
pub struct PluginRmArgs {
    /// Remove plugins even if they are in use
    #[arg(short, long)]
    pub force: bool,
    #[arg(value_name = "PLUGIN", required = true)]
    pub plugins: Vec<String>,
}

#[derive(Debug, Args)]
pub struct PluginSetArgs {
    #[arg(value_name = "PLUGIN")]
    pub plugin: String,
    #[arg(value_name = "KEY=VALUE", required = true)]
    pub values: Vec<String>,
}

// The arguments are ignored, because the command always fails.
#[derive(Debug, Args)]
pub struct UnsupportedPluginArgs {
    #[arg(value_name = "ARG", trailing_var_arg = true, allow_hyphen_values = true)]
    pub args: Vec<OsString>,
}
