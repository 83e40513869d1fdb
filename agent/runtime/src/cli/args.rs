//! The command-line options that container engines pass to an OCI runtime.

use std::path::PathBuf;

use clap::{ArgAction, Args, Parser, Subcommand, ValueEnum};

/// The version text in the format that callers parse: the runtime's version on the first line, and the specification's
/// after `spec:`.
const OCI_VERSION_TEXT: &str = concat!("version ", env!("CARGO_PKG_VERSION"), "\nspec: 1.3.0");

/// Runs containers from OCI bundles.
#[derive(Debug, Parser)]
#[command(name = "hoist oci", bin_name = "hoist oci", version = OCI_VERSION_TEXT, disable_version_flag = true, about)]
pub(super) struct OciCli {
    /// Write debug messages too: to the log file if there is one, else to standard error
    #[arg(long, global = true)]
    pub debug: bool,
    /// Write messages to this file as well as to standard error
    #[arg(long, global = true, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Format of the log file
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
    /// Directory for container state; it should not survive a reboot
    #[arg(long, global = true, value_name = "DIRECTORY", env = "HOIST_OCI_ROOT")]
    pub root: Option<PathBuf>,
    /// Not supported: cgroups are created directly, not through systemd
    #[arg(long, global = true)]
    pub systemd_cgroup: bool,
    // Not global, as `spec` has a flag of this name.
    /// Ignore cgroup permission errors: true, false or auto
    #[arg(long, value_name = "BOOL", default_value = "auto")]
    pub rootless: String,
    /// Print the version
    #[arg(short = 'v', short_alias = 'V', long, action = ArgAction::Version)]
    pub version: (),
    #[command(subcommand)]
    pub command: OciCommand,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Subcommand)]
pub(super) enum OciCommand {
    /// Create a container without running its command
    Create(OciCreateArgs),
    /// Run the command of a created container
    Start { id: String },
    /// Create a container and run its command
    Run(OciRunArgs),
    /// Print the state of a container
    State { id: String },
    /// Send a signal to a container's first process
    Kill(OciKillArgs),
    /// Delete a stopped container
    Delete(OciDeleteArgs),
    /// Run an additional process in a container
    Exec(OciExecArgs),
    /// List containers
    List(OciListArgs),
    /// List the processes of a container
    Ps(OciPsArgs),
    /// Suspend all processes of a container
    Pause { id: String },
    /// Resume a paused container
    Resume { id: String },
    /// Change the limits of a container
    Update(OciUpdateArgs),
    /// Print a container's events: statistics and out-of-memory kills
    Events(OciEventsArgs),
    /// Print the features that this runtime supports
    Features,
    /// Write a new config.json
    Spec(OciSpecArgs),
    /// Not supported
    Checkpoint(UnsupportedCommandArgs),
    /// Not supported
    Restore(UnsupportedCommandArgs),
}

#[derive(Debug, Args)]
pub(super) struct UnsupportedCommandArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    pub rest: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct OciCreateArgs {
    /// The container's name
    pub id: String,
    /// The directory with config.json and the root file system
    #[arg(short, long, default_value = ".")]
    pub bundle: PathBuf,
    /// Unix socket to which the terminal is sent
    #[arg(long, value_name = "SOCKET")]
    pub console_socket: Option<PathBuf>,
    /// File to write the process ID to
    #[arg(long, value_name = "FILE")]
    pub pid_file: Option<PathBuf>,
    /// Unix socket to which a pidfd of the process is sent
    #[arg(long, value_name = "SOCKET")]
    pub pidfd_socket: Option<PathBuf>,
    /// Enter the root by moving it over the old one; for a root that is an initramfs
    #[arg(long)]
    pub no_pivot: bool,
    /// Keep the caller's session keyring
    #[arg(long)]
    pub no_new_keyring: bool,
    /// Pass this many additional file descriptors to the command
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub preserve_fds: u32,
}

#[derive(Debug, Args)]
pub(super) struct OciRunArgs {
    #[command(flatten)]
    pub create: OciCreateArgs,
    /// Do not wait for the command to exit
    #[arg(short, long)]
    pub detach: bool,
    /// Do not delete the container when it exits
    #[arg(long)]
    pub keep: bool,
    /// Not supported: do not reap the container's orphaned processes
    #[arg(long, hide = true)]
    pub no_subreaper: bool,
}

#[derive(Debug, Args)]
pub(super) struct OciKillArgs {
    pub id: String,
    /// Signal name or number
    #[arg(default_value = "SIGTERM")]
    pub signal: String,
    /// Send the signal to all processes of the container
    #[arg(short, long)]
    pub all: bool,
}

#[derive(Debug, Args)]
pub(super) struct OciDeleteArgs {
    pub id: String,
    /// Kill the container first if it is running
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub(super) struct OciExecArgs {
    pub id: String,
    /// The command and its arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub args: Vec<String>,
    /// Unix socket to which the terminal is sent
    #[arg(long, value_name = "SOCKET")]
    pub console_socket: Option<PathBuf>,
    /// Working directory
    #[arg(long)]
    pub cwd: Option<PathBuf>,
    /// Set an environment variable (KEY=VALUE)
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub env: Vec<String>,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    pub tty: bool,
    /// Numeric uid[:gid]
    #[arg(short, long)]
    pub user: Option<String>,
    /// Additional numeric group IDs
    #[arg(short = 'g', long)]
    pub additional_gids: Vec<u32>,
    /// JSON file that describes the whole process; the other options override it
    #[arg(short, long, value_name = "FILE")]
    pub process: Option<PathBuf>,
    /// Do not wait for the process to exit
    #[arg(short, long)]
    pub detach: bool,
    /// File to write the process ID to
    #[arg(long, value_name = "FILE")]
    pub pid_file: Option<PathBuf>,
    /// Unix socket to which a pidfd of the process is sent
    #[arg(long, value_name = "SOCKET")]
    pub pidfd_socket: Option<PathBuf>,
    /// SELinux label
    #[arg(long, value_name = "LABEL")]
    pub process_label: Option<String>,
    /// AppArmor profile
    #[arg(long, value_name = "PROFILE")]
    pub apparmor: Option<String>,
    /// Set no_new_privs
    #[arg(long)]
    pub no_new_privs: bool,
    /// Add a capability
    #[arg(short, long, value_name = "CAP")]
    pub cap: Vec<String>,
    /// Pass this many additional file descriptors to the process
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub preserve_fds: u32,
    /// Put the process into this cgroup below the container's
    #[arg(long, value_name = "PATH")]
    pub cgroup: Option<String>,
    /// Start the process even if the container is paused
    #[arg(long)]
    pub ignore_paused: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum TableOrJson {
    Table,
    Json,
}

#[derive(Debug, Args)]
pub(super) struct OciListArgs {
    #[arg(short, long, value_enum, default_value_t = TableOrJson::Table)]
    pub format: TableOrJson,
    /// Print ids only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
pub(super) struct OciPsArgs {
    #[arg(short, long, value_enum, default_value_t = TableOrJson::Table)]
    pub format: TableOrJson,
    pub id: String,
    /// Options for ps(1), which then formats the table
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub ps_options: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct OciEventsArgs {
    pub id: String,
    /// How often statistics are printed: a number with s, m or ms
    #[arg(long, default_value = "5s")]
    pub interval: String,
    /// Print statistics once and exit
    #[arg(long)]
    pub stats: bool,
}

#[derive(Debug, Args)]
pub(super) struct OciSpecArgs {
    #[arg(short, long, default_value = ".")]
    pub bundle: PathBuf,
    /// Generate a configuration for a rootless container
    #[arg(long)]
    pub rootless: bool,
}

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Limits")]
pub(super) struct OciUpdateArgs {
    pub id: String,
    /// JSON file with limits, or - for standard input
    #[arg(short, long, value_name = "FILE")]
    pub resources: Option<PathBuf>,
    #[arg(long, value_name = "WEIGHT")]
    pub blkio_weight: Option<u16>,
    #[arg(long, value_name = "MICROSECONDS")]
    pub cpu_period: Option<u64>,
    #[arg(long, value_name = "MICROSECONDS", allow_hyphen_values = true)]
    pub cpu_quota: Option<i64>,
    #[arg(long, value_name = "MICROSECONDS")]
    pub cpu_burst: Option<u64>,
    #[arg(long, value_name = "MICROSECONDS")]
    pub cpu_rt_period: Option<u64>,
    #[arg(long, value_name = "MICROSECONDS", allow_hyphen_values = true)]
    pub cpu_rt_runtime: Option<i64>,
    #[arg(long, value_name = "SHARES", alias = "cpu-shares")]
    pub cpu_share: Option<u64>,
    #[arg(long, value_name = "0|1")]
    pub cpu_idle: Option<i64>,
    #[arg(long, value_name = "LIST")]
    pub cpuset_cpus: Option<String>,
    #[arg(long, value_name = "LIST")]
    pub cpuset_mems: Option<String>,
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true)]
    pub memory: Option<String>,
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true)]
    pub memory_reservation: Option<String>,
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true)]
    pub memory_swap: Option<String>,
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub pids_limit: Option<i64>,
    /// Not supported
    #[arg(long, action = ArgAction::Set, hide = true)]
    pub l3_cache_schema: Option<String>,
    /// Not supported
    #[arg(long, action = ArgAction::Set, hide = true)]
    pub mem_bw_schema: Option<String>,
}
