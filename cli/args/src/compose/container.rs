//! The flags of the commands for one container of a service.

use std::path::PathBuf;

use clap::{ArgAction, Args};

use super::PullChoice;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose attach web")]
pub struct AttachArgs {
    pub service: String,
    /// Container of the service; the first is 1.
    #[arg(long, value_name = "N")]
    pub index: Option<u32>,
    /// Key sequence for detaching, such as `ctrl-a,d`.
    #[arg(long)]
    pub detach_keys: Option<String>,
    /// Do not attach standard input.
    #[arg(long)]
    pub no_stdin: bool,
    /// Forward signals to the container.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = ArgAction::Set)]
    pub sig_proxy: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose commit web mypage:2")]
pub struct CommitArgs {
    pub service: String,
    #[arg(value_name = "REPOSITORY[:TAG]")]
    pub reference: Option<String>,
    /// Container of the service; the first is 1.
    #[arg(long, value_name = "N")]
    pub index: Option<u32>,
    /// Author of the image, such as 'Ada <ada@example.com>'.
    #[arg(short, long)]
    pub author: Option<String>,
    /// Dockerfile instruction to apply to the image.
    #[arg(short, long)]
    pub change: Vec<String>,
    /// Commit message.
    #[arg(short, long)]
    pub message: Option<String>,
    /// Pause the container during the commit.
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = ArgAction::Set)]
    pub pause: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose cp web:/etc/hosts .")]
pub struct CpArgs {
    /// `SERVICE:PATH` or a local path; `-` reads a tar archive from standard input.
    pub source: String,
    /// `SERVICE:PATH` or a local path; `-` writes a tar archive to standard output.
    pub destination: String,
    /// Include containers created by `run`.
    #[arg(long)]
    pub all: bool,
    /// Keep the files' user and group ids.
    #[arg(short, long)]
    pub archive: bool,
    /// Follow symbolic links in the source.
    #[arg(short = 'L', long)]
    pub follow_link: bool,
    /// Container of the service; the first is 1.
    #[arg(long, value_name = "N")]
    pub index: Option<u32>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose exec web sh")]
pub struct ExecArgs {
    pub service: String,
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true, value_name = "COMMAND")]
    pub command: Vec<String>,
    /// Run in the background.
    #[arg(short, long)]
    pub detach: bool,
    /// Set an environment variable: `KEY=VALUE`.
    #[arg(short, long)]
    pub env: Vec<String>,
    /// Container of the service; the first is 1.
    #[arg(long, value_name = "N")]
    pub index: Option<u32>,
    /// Keep standard input open.
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = ArgAction::Set)]
    pub interactive: bool,
    /// Do not allocate a pseudo-terminal.
    #[arg(short = 'T', long = "no-tty", visible_alias = "no-TTY")]
    pub no_tty: bool,
    /// Allocate a pseudo-terminal; this is the default on a terminal.
    #[arg(short, long, conflicts_with = "no_tty")]
    pub tty: bool,
    /// Give the command extended privileges.
    #[arg(long)]
    pub privileged: bool,
    /// User name or UID, optionally with :GROUP or :GID.
    #[arg(short, long)]
    pub user: Option<String>,
    /// Working directory in the container.
    #[arg(short, long)]
    pub workdir: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose export -o web.tar web")]
pub struct ExportArgs {
    pub service: String,
    /// Container of the service; the first is 1.
    #[arg(long, value_name = "N")]
    pub index: Option<u32>,
    /// Write to a file instead of standard output.
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist compose run --rm web sh -c 'env | sort'")]
pub struct RunArgs {
    pub service: String,
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    pub command: Vec<String>,
    /// Build the image before starting the container.
    #[arg(long)]
    pub build: bool,
    /// Add a Linux capability.
    #[arg(long)]
    pub cap_add: Vec<String>,
    /// Drop a Linux capability.
    #[arg(long)]
    pub cap_drop: Vec<String>,
    /// Run in the background and print the container's id.
    #[arg(short, long)]
    pub detach: bool,
    /// Override the image's entrypoint.
    #[arg(long)]
    pub entrypoint: Option<String>,
    /// Set an environment variable: `KEY=VALUE`.
    #[arg(short, long)]
    pub env: Vec<String>,
    /// Read environment variables from a file.
    #[arg(long, value_name = "FILE")]
    pub env_from_file: Vec<PathBuf>,
    /// Keep standard input open.
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = ArgAction::Set)]
    pub interactive: bool,
    /// Set a label: `KEY=VALUE`.
    #[arg(short, long, alias = "labels")]
    pub label: Vec<String>,
    /// Name of the container.
    #[arg(long)]
    pub name: Option<String>,
    /// Do not start the services that this one depends on.
    #[arg(long)]
    pub no_deps: bool,
    /// Do not allocate a pseudo-terminal.
    #[arg(short = 'T', long = "no-tty", visible_alias = "no-TTY")]
    pub no_tty: bool,
    /// Allocate a pseudo-terminal; this is the default on a terminal.
    #[arg(short, long, conflicts_with = "no_tty")]
    pub tty: bool,
    /// Publish a port.
    #[arg(short, long)]
    pub publish: Vec<String>,
    /// When to pull the image; policy follows the service's pull_policy, and build builds it if it can be built.
    #[arg(long, value_enum, default_value = "policy")]
    pub pull: PullChoice,
    /// Print only the container's output.
    #[arg(short, long)]
    pub quiet: bool,
    /// Suppress the build output.
    #[arg(long)]
    pub quiet_build: bool,
    /// Suppress the pull output.
    #[arg(long)]
    pub quiet_pull: bool,
    /// Remove containers of services that are not in the compose file.
    #[arg(long)]
    pub remove_orphans: bool,
    /// Remove the container when it exits.
    #[arg(long)]
    pub rm: bool,
    /// Publish the ports of the service.
    #[arg(short = 'P', long, conflicts_with = "publish")]
    pub service_ports: bool,
    /// Use the service's network aliases.
    #[arg(long)]
    pub use_aliases: bool,
    /// User name or UID, optionally with :GROUP or :GID.
    #[arg(short, long)]
    pub user: Option<String>,
    /// Mount a volume.
    #[arg(short, long, alias = "volumes")]
    pub volume: Vec<String>,
    /// Working directory in the container.
    #[arg(short, long)]
    pub workdir: Option<String>,
}
