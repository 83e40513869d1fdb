//! The flags of `hoist compose` that apply to all subcommands.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::ComposeCommand;
use crate::ProgressMode;

/// Manage compose projects.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Example:\n  hoist compose -f compose.yaml -f compose.prod.yaml up -d --wait"
)]
pub struct ComposeArgs {
    #[command(flatten)]
    pub project: ProjectArgs,
    /// The former name of `--project-directory`.
    #[arg(long = "workdir", value_name = "DIR", conflicts_with = "project_directory", hide = true)]
    pub project_workdir: Option<PathBuf>,
    /// Print the version.
    #[arg(short = 'v', long)]
    pub version: bool,
    #[command(subcommand)]
    pub command: Option<ComposeCommand>,
}

/// The flags that select a project and its files.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Project options")]
pub struct ProjectArgs {
    /// Compose file; can be repeated; can also be `-` for standard input, a Git address, or `oci://NAME`.
    #[arg(short = 'f', long = "file", value_name = "FILE", id = "project_file")]
    pub files: Vec<PathBuf>,
    /// Registry for compose files that may use plain HTTP or an untrusted certificate.
    #[arg(long = "insecure-registry", value_name = "REGISTRY", id = "insecure_registries", hide = true)]
    pub insecure_registries: Vec<String>,
    /// Whether the progress of pulls is hidden; set from a command's `--quiet-pull`.
    #[arg(skip)]
    pub hide_pulls: bool,
    /// Whether `.env` of the current directory is ignored, because it would rename an existing project.
    #[arg(skip)]
    pub project_env_only: bool,
    /// The current directory with the symbolic links through which it was entered, if the project goes by that path.
    #[arg(skip)]
    pub linked_directory: Option<PathBuf>,
    /// Whether the project keeps a `.yaml` file that has a `.yml` file beside it.
    #[arg(skip)]
    pub prefers_yaml: bool,
    /// Project name.
    #[arg(short = 'p', long, value_name = "NAME")]
    pub project_name: Option<String>,
    /// Directory that relative paths refer to [default: the directory of the first compose file].
    #[arg(long, value_name = "DIR", global = true)]
    pub project_directory: Option<PathBuf>,
    /// Profile to enable; can be repeated; `*` enables all.
    #[arg(long = "profile", value_name = "PROFILE", id = "project_profile", global = true)]
    pub profiles: Vec<String>,
    /// File with variables for interpolation [default: `.env`].
    #[arg(long = "env-file", value_name = "FILE", id = "project_env_file", global = true)]
    pub env_files: Vec<PathBuf>,
    /// Include networks, volumes and other resources that no service uses.
    #[arg(long, global = true)]
    pub all_resources: bool,
    /// When to use colours and other control characters; auto means on a terminal.
    #[arg(long, value_enum, value_name = "WHEN", env = "COMPOSE_ANSI", hide_env = true, global = true)]
    pub ansi: Option<AnsiMode>,
    /// The same as `--ansi never`.
    #[arg(long, hide = true)]
    pub no_ansi: bool,
    /// Name containers and images with underscores (`app_web_1`), as Compose V1 did.
    #[arg(
        long,
        env = "COMPOSE_COMPATIBILITY",
        hide_env = true,
        value_parser = clap::builder::FalseyValueParser::new(),
        global = true
    )]
    pub compatibility: bool,
    /// Maximum number of images to build, pull or push at the same time; -1 means no limit.
    #[arg(
        long,
        value_name = "N",
        env = "COMPOSE_PARALLEL_LIMIT",
        hide_env = true,
        allow_negative_numbers = true,
        value_parser = parse_parallel,
        global = true
    )]
    pub parallel: Option<ParallelLimit>,
    /// How to show progress; auto means tty (live lines) on a terminal, and plain elsewhere.
    #[arg(long, value_enum, value_name = "TYPE", env = "COMPOSE_PROGRESS", hide_env = true, global = true)]
    pub progress: Option<ProgressMode>,
    /// Show which files are read, and the reason for each step.
    #[arg(long, global = true)]
    pub verbose: bool,
    /// Show what would be done and why, without doing it.
    #[arg(long, global = true)]
    pub dry_run: bool,
}

/// When to use colours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum AnsiMode {
    // An empty variable counts as unset.
    #[value(alias = "")]
    Auto,
    Always,
    Never,
}

/// A limit on simultaneous operations; `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParallelLimit(Option<usize>);

impl ParallelLimit {
    pub const ONE: Self = Self(Some(1));
}

impl ProjectArgs {
    /// Returns the maximum number of images to build, pull or push at the same time.
    pub fn max_parallel(&self) -> usize {
        self.parallel.and_then(|limit| limit.0).unwrap_or(usize::MAX)
    }
}

/// Parses a limit; a negative number means no limit.
fn parse_parallel(text: &str) -> Result<ParallelLimit, String> {
    match text.parse::<i64>() {
        Ok(0) | Err(_) => Err("expected a number greater than 0, or -1 for no limit".to_owned()),
        Ok(limit) => Ok(ParallelLimit(usize::try_from(limit).ok())),
    }
}
