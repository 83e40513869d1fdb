//! Commands for containers. `run` and `create` are in [`create`](super::create).

use std::{ffi::OsString, path::PathBuf};

use clap::{Args, Subcommand};

use super::{ListFormat, create};

// `hoist container …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum ContainerCommand {
    /// Attach this terminal to a running container
    Attach(AttachArgs),
    /// Create an image from a container's changes
    Commit(CommitArgs),
    /// Copy files between a container and this machine
    Cp(CpArgs),
    /// Create a container without starting it
    Create(create::CreateArgs),
    /// Show changes to a container's file system
    Diff(SingleContainerArgs),
    /// Run a command in a running container
    Exec(ExecArgs),
    /// Export a container's file system as a tar archive
    Export(ExportArgs),
    /// Show details of containers
    Inspect(InspectArgs),
    /// Send a signal to running containers
    Kill(KillArgs),
    /// Show the output of a container
    Logs(LogsArgs),
    /// List containers
    #[command(visible_aliases = ["ps", "list"])]
    Ls(PsArgs),
    /// Pause all processes of containers
    Pause(ContainerNamesArgs),
    /// List a container's published ports
    Port(PortArgs),
    /// Remove all stopped containers, except those of jobs and sessions
    Prune(PruneArgs),
    /// Rename a container
    Rename(RenameArgs),
    /// Restart containers
    Restart(RestartArgs),
    /// Remove containers
    #[command(visible_alias = "remove")]
    Rm(RmArgs),
    /// Create a container from an image and run a command in it
    Run(create::RunArgs),
    /// Start stopped containers
    Start(StartArgs),
    /// Show a live stream of containers' resource usage
    Stats(StatsArgs),
    /// Stop running containers
    Stop(StopArgs),
    /// List the processes of a container
    Top(TopArgs),
    /// Unpause containers
    Unpause(ContainerNamesArgs),
    /// Change the resource limits or restart policy of containers
    Update(UpdateArgs),
    /// Wait until containers stop, then print their exit codes
    Wait(ContainerNamesArgs),
}

// For commands that take only names of containers.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist pause web db && hoist unpause web db")]
pub struct ContainerNamesArgs {
    /// Names or ids
    #[arg(value_name = "CONTAINER", required = true)]
    pub containers: Vec<String>,
}

// For commands that take only the name of a container.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist diff web")]
pub struct SingleContainerArgs {
    /// Name or id
    #[arg(value_name = "CONTAINER")]
    pub container: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist ps -a                                    include stopped containers
  hoist ps -q --filter status=exited             only the ids of exited containers
  hoist ps --format 'table {{.Names}}\\t{{.Ports}}'")]
pub struct PsArgs {
    /// Show all containers, not only running ones
    #[arg(short, long)]
    pub all: bool,
    /// Filter by a condition, such as status=exited, label=KEY=VALUE, name=TEXT, network=NAME, health=healthy
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    #[command(flatten)]
    pub format: ListFormat,
    /// Show the N containers created last, in any state
    #[arg(short = 'n', long, value_name = "N", allow_negative_numbers = true)]
    pub last: Option<i64>,
    /// Show the container created last, in any state
    #[arg(short, long)]
    pub latest: bool,
    /// Do not truncate ids and commands
    #[arg(long)]
    pub no_trunc: bool,
    /// Show ids only
    #[arg(short, long)]
    pub quiet: bool,
    /// Show the sizes of containers' file systems
    #[arg(short, long)]
    pub size: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist attach web        (leave it running with ctrl-p ctrl-q)")]
pub struct AttachArgs {
    /// Key sequence for detaching, such as ctrl-a,d
    #[arg(long, value_name = "KEYS")]
    pub detach_keys: Option<String>,
    /// Do not attach standard input
    #[arg(long)]
    pub no_stdin: bool,
    /// Forward signals to the container
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true")]
    pub sig_proxy: bool,
    /// Whether to show earlier output first.
    #[arg(skip)]
    pub logs: bool,
    /// Name or id
    #[arg(value_name = "CONTAINER")]
    pub container: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist commit -c 'CMD [\"nginx\"]' -m 'with my page' web mypage:2")]
pub struct CommitArgs {
    /// Author of the image, such as 'Ada <ada@example.com>'
    #[arg(short, long, value_name = "TEXT")]
    pub author: Option<String>,
    /// Dockerfile instruction to apply to the image
    #[arg(short, long = "change", value_name = "INSTRUCTION")]
    pub changes: Vec<String>,
    /// Commit message
    #[arg(short, long, value_name = "TEXT")]
    pub message: Option<String>,
    /// Do not pause the container during the commit
    #[arg(long)]
    pub no_pause: bool,
    /// Pause the container during the commit
    #[arg(short, long, hide = true, num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true")]
    pub pause: bool,
    /// Name or id
    #[arg(value_name = "CONTAINER")]
    pub container: String,
    /// Name of the new image
    #[arg(value_name = "REPOSITORY[:TAG]")]
    pub image: Option<String>,
}

#[derive(Debug, Args)]
#[command(
    override_usage = "hoist cp [OPTIONS] CONTAINER:SRC_PATH DEST_PATH|-\n       hoist cp [OPTIONS] SRC_PATH|- CONTAINER:DEST_PATH",
    after_help = "Examples:
  hoist cp web:/etc/nginx/nginx.conf .     copy a file out of a container
  hoist cp page/. web:/usr/share/html      copy a directory's contents into it
  hoist cp web:/var/log - | tar tv         stream a tar archive"
)]
pub struct CpArgs {
    /// Keep the files' user and group ids also when copying out of a container, or into a rootless one
    #[arg(short, long)]
    pub archive: bool,
    /// Follow symbolic links in SRC
    #[arg(short = 'L', long)]
    pub follow_link: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
    #[arg(value_name = "SRC", allow_hyphen_values = true)]
    pub source: String,
    #[arg(value_name = "DEST", allow_hyphen_values = true)]
    pub destination: String,
}

#[derive(Debug, Args)]
#[command(
    override_usage = "hoist exec [OPTIONS] CONTAINER COMMAND [ARG...]",
    after_help = "Examples:\n  hoist exec -it web sh\n  hoist exec -e DEBUG=1 -w /srv web ./migrate --dry-run"
)]
pub struct ExecArgs {
    /// Run in the background
    #[arg(short, long)]
    pub detach: bool,
    /// Key sequence for detaching, such as ctrl-a,d
    #[arg(long, value_name = "KEYS")]
    pub detach_keys: Option<String>,
    /// Set an environment variable; without a value, take it from this shell
    #[arg(short, long = "env", value_name = "NAME[=VALUE]")]
    pub env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long = "env-file", value_name = "FILE")]
    pub env_files: Vec<PathBuf>,
    /// Keep standard input open
    #[arg(short, long)]
    pub interactive: bool,
    /// Give the command extended privileges
    #[arg(long)]
    pub privileged: bool,
    /// Allocate a pseudo-terminal
    #[arg(short, long)]
    pub tty: bool,
    /// User name or UID, optionally with :GROUP or :GID
    #[arg(short, long, value_name = "USER")]
    pub user: Option<String>,
    /// Working directory in the container
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Container, command, arguments
    #[arg(value_name = "CONTAINER", required = true, trailing_var_arg = true)]
    pub words: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist export -o web.tar web")]
pub struct ExportArgs {
    /// Write to a file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Name or id
    #[arg(value_name = "CONTAINER")]
    pub container: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist container inspect -f '{{.State.Status}}' web")]
pub struct InspectArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Show the sizes of containers' file systems
    #[arg(short, long)]
    pub size: bool,
    /// Names or ids
    #[arg(value_name = "CONTAINER", required = true)]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist kill -s HUP web")]
pub struct KillArgs {
    /// Signal to send [default: KILL]
    #[arg(short, long, value_name = "SIGNAL")]
    pub signal: Option<String>,
    /// Names or ids
    #[arg(value_name = "CONTAINER", required = true)]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  hoist logs -f --tail 20 web\n  hoist logs --since 10m -t web")]
pub struct LogsArgs {
    /// Show the extra attributes given to the log driver
    #[arg(long)]
    pub details: bool,
    /// Follow the output
    #[arg(short, long)]
    pub follow: bool,
    /// Show output since a time, such as 2026-01-02T13:23:37Z, or an age, such as 42m
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show output before a time or an age
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Number of lines to show from the end
    #[arg(short = 'n', long, value_name = "N", default_value = "all", allow_hyphen_values = true)]
    pub tail: String,
    /// Show timestamps
    #[arg(short, long)]
    pub timestamps: bool,
    /// Name or id
    #[arg(value_name = "CONTAINER")]
    pub container: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist port web 80/tcp")]
pub struct PortArgs {
    /// Name or id
    #[arg(value_name = "CONTAINER")]
    pub container: String,
    /// Show only this port of the container
    #[arg(value_name = "PORT[/PROTO]")]
    pub port: Option<String>,
}

// `prune` for containers and networks.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist container prune --filter until=24h")]
pub struct PruneArgs {
    /// Remove only what matches a condition, such as until=24h or label=KEY
    #[arg(long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist rename web web-old")]
pub struct RenameArgs {
    /// Name or id
    #[arg(value_name = "CONTAINER")]
    pub container: String,
    #[arg(value_name = "NEW_NAME")]
    pub name: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist restart -t 30 db")]
pub struct RestartArgs {
    /// Stop signal to send [default: the container's own, usually TERM]
    #[arg(short, long, value_name = "SIGNAL")]
    pub signal: Option<String>,
    /// Seconds to wait before killing the container; -1 waits forever
    #[arg(short, long, visible_alias = "time", value_name = "SECONDS", allow_negative_numbers = true)]
    pub timeout: Option<i64>,
    /// Names or ids
    #[arg(value_name = "CONTAINER", required = true)]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist stop -t 30 db")]
pub struct StopArgs {
    /// Stop signal to send [default: the container's own, usually TERM]
    #[arg(short, long, value_name = "SIGNAL")]
    pub signal: Option<String>,
    /// Seconds to wait before killing the container; -1 waits forever
    #[arg(short, long, visible_alias = "time", value_name = "SECONDS", allow_negative_numbers = true)]
    pub timeout: Option<i64>,
    /// Names or ids
    #[arg(value_name = "CONTAINER", required = true)]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist rm -f $(hoist ps -aq)")]
pub struct RmArgs {
    /// Kill running containers first, and ignore containers that do not exist
    #[arg(short, long)]
    pub force: bool,
    /// Remove a link, not the container
    #[arg(short, long)]
    pub link: bool,
    /// Also remove the containers' anonymous volumes
    #[arg(short, long)]
    pub volumes: bool,
    /// Names or ids
    #[arg(value_name = "CONTAINER", required = true)]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  hoist start -ai builder\n  hoist start --checkpoint before-lunch web")]
pub struct StartArgs {
    /// Attach to the container's output and forward signals
    #[arg(short, long)]
    pub attach: bool,
    /// Restore the container from this checkpoint
    #[arg(long, value_name = "NAME")]
    pub checkpoint: Option<String>,
    /// Directory with the checkpoint, on the daemon's machine
    #[arg(long, value_name = "DIR", requires = "checkpoint")]
    pub checkpoint_dir: Option<String>,
    /// Key sequence for detaching, such as ctrl-a,d
    #[arg(long, value_name = "KEYS")]
    pub detach_keys: Option<String>,
    /// Attach standard input
    #[arg(short, long)]
    pub interactive: bool,
    /// Names or ids
    #[arg(value_name = "CONTAINER", required = true)]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist stats --no-stream")]
pub struct StatsArgs {
    /// Include stopped containers
    #[arg(short, long)]
    pub all: bool,
    #[command(flatten)]
    pub format: ListFormat,
    /// Print the current usage once and exit
    #[arg(long)]
    pub no_stream: bool,
    /// Do not truncate ids
    #[arg(long)]
    pub no_trunc: bool,
    /// Names or ids [default: all running containers]
    #[arg(value_name = "CONTAINER")]
    pub containers: Vec<String>,
}

#[derive(Debug, Args)]
#[command(override_usage = "hoist top CONTAINER [PS OPTIONS]", after_help = "Example:\n  hoist top web -o pid,args")]
pub struct TopArgs {
    /// Name or id, then options for ps
    #[arg(value_name = "CONTAINER", required = true, trailing_var_arg = true)]
    pub words: Vec<OsString>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist update --memory 512m --restart unless-stopped web")]
pub struct UpdateArgs {
    #[command(flatten)]
    pub limits: create::UpdatableLimits,
    /// Restart policy: no, always, unless-stopped, on-failure[:MAX]
    #[arg(long, value_name = "POLICY")]
    pub restart: Option<String>,
    /// Names or ids
    #[arg(value_name = "CONTAINER", required = true)]
    pub containers: Vec<String>,
}
