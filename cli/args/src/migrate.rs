//! The flags of `hoist migrate`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::ProgressMode;

#[derive(Debug, Args)]
#[command(after_help = "Docker's images, volumes and containers are never changed or removed, so you can go back.
Run the command again to continue after an interruption.

Examples:
  hoist migrate --dry-run     list what Docker has, and what would be done
  hoist migrate               copy everything that no running container writes to
  hoist migrate --move shop   stop a project under Docker, copy it, and start it under Hoist")]
pub struct MigrateArgs {
    /// Compose projects, containers or volumes to migrate, with what they use [default: everything]
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Socket of Docker or Podman on this machine [default: /run/docker.sock, then /run/podman/podman.sock]
    #[arg(long, value_name = "SOCKET")]
    pub from: Option<String>,
    /// Stop running projects and containers there, and start them under Hoist; start them there again on failure
    #[arg(long = "move")]
    pub move_running: bool,
    /// Show the plan without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// Format of the plan
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "table")]
    pub format: PlanFormat,
    /// How to show progress
    #[arg(long, value_enum, value_name = "TYPE", default_value = "auto")]
    pub progress: ProgressMode,
    /// Docker's daemon.json [default: /etc/docker/daemon.json, if everything is migrated between the system's daemons]
    #[arg(long, value_name = "FILE", requires = "settings_to")]
    pub settings_from: Option<PathBuf>,
    /// Hoist's daemon.json, to which the settings are added [default: /etc/hoist/daemon.json]
    #[arg(long, value_name = "FILE", requires = "settings_from")]
    pub settings_to: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PlanFormat {
    /// One row per object
    Table,
    /// One line of JSON per object
    Json,
}
