//! `hoist access`, `hoist token` and `hoist audit`

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::ListFormat;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum AccessCommand {
    /// Show who may do what with which project, or replace these rules with those of a file
    Rules(AccessRulesArgs),
    /// Show your name and your rights
    Show(AccessShowArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist access rules access.yaml
  hoist access rules > access.yaml

A file of rules:
  endpoint: hoist.example.com:2378
  admins: [\"@ops\"]
  projects:
    shop: {view: [\"@support\"], deploy: [ci], hosts: [shop.example.com], ports: [8080]}")]
pub struct AccessRulesArgs {
    /// Output format: yaml or json
    #[arg(long, value_name = "FORMAT", value_parser = ["yaml", "json"], conflicts_with = "file")]
    pub format: Option<String>,
    /// New rules, in YAML; - is standard input
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist access show --format json")]
pub struct AccessShowArgs {
    /// Output format: table or json
    #[arg(long, value_name = "FORMAT", value_parser = ["table", "json"])]
    pub format: Option<String>,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum TokenCommand {
    /// Create a token for a user, and show it this one time
    Create(TokenCreateArgs),
    /// List tokens, without their secrets
    #[command(visible_alias = "list")]
    Ls(TokenLsArgs),
    /// Revoke tokens, and close their connections
    #[command(visible_alias = "remove")]
    Rm(TokenRmArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist token create ci --expires 90d > token")]
pub struct TokenCreateArgs {
    /// How long it is valid, such as 12h or 90d, or never
    #[arg(long, value_name = "DURATION", default_value = "90d")]
    pub expires: String,
    /// Output format: json
    #[arg(long, value_name = "FORMAT", value_parser = ["json"])]
    pub format: Option<String>,
    /// The name that the access rules have for its holder
    #[arg(value_name = "USER")]
    pub user: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist token ls")]
pub struct TokenLsArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Show ids only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist token rm ci")]
pub struct TokenRmArgs {
    /// A token's id, a whole token, or a user for all of theirs
    #[arg(value_name = "TOKEN", required = true)]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist audit --project shop --user ci --since 7d")]
pub struct AuditArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Number of entries to show from the end, or 0 for all; the default is 100, or all with --since
    #[arg(short = 'n', long, value_name = "N")]
    pub limit: Option<usize>,
    /// Show only what concerns this project
    #[arg(short, long, value_name = "PROJECT")]
    pub project: Option<String>,
    /// Show entries since a time, such as 2026-01-02T13:23:37Z, or an age, such as 7d
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show entries until a time or an age
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Show only what this user has asked for
    #[arg(short, long, value_name = "USER")]
    pub user: Option<String>,
}
