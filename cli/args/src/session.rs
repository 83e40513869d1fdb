//! Commands for interactive sessions.

use clap::{Args, Subcommand};

use super::{ListFormat, job::SubmitFlags};

// `hoist session …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum SessionCommand {
    /// Create a session and queue it
    Create(Box<SessionCreateArgs>),
    /// List sessions and the size of their files
    #[command(visible_aliases = ["list", "ps"])]
    Ls(SessionLsArgs),
    /// Start stopped sessions, and wait until they run
    #[command(after_help = "Example:\n  hoist session start dev")]
    Start(SessionNamesArgs),
    /// Stop sessions; they return their GPUs and keep their files
    #[command(after_help = "Example:\n  hoist session stop dev")]
    Stop(SessionNamesArgs),
    /// Change a session's GPUs, CPUs, memory, times or partition; it keeps its files
    Update(SessionUpdateArgs),
    /// Remove sessions and their files; your home is not affected
    #[command(visible_alias = "remove")]
    Rm(SessionRmArgs),
    /// Start Jupyter or code-server in a session, and forward a local port to it or say how
    Open(SessionOpenArgs),
    /// Print the entry for ~/.ssh/config with which ssh NAME.hoist reaches sessions
    SshConfig(SshConfigArgs),
    /// Speak SSH to a session on the standard streams, as the ProxyCommand of ssh
    Proxy(SessionProxyArgs),
}

#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    override_usage = "hoist session create SESSION [OPTIONS] [IMAGE] [COMMAND] [ARG...]",
    after_help = "Examples:
  hoist session create dev --gpus 1 --idle 1h pytorch/pytorch
  hoist session create dev --gpus 1              with the partition's image

A session runs as you, so sudo and apt-get install are not supported in it. Put system packages into an image of your own:
  hoist apptainer build tools.sif tools.def && hoist session create dev ./tools.sif"
)]
pub struct SessionCreateArgs {
    /// Name of the session; its host name for ssh is SESSION.hoist
    #[arg(value_name = "SESSION")]
    pub session: String,
    /// Stop after this long without input, CPU or GPU activity; 0 means never
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    pub idle: String,
    #[command(flatten)]
    pub submit: SubmitFlags,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist session ls --format json")]
pub struct SessionLsArgs {
    /// Include the sessions of other users, if you may see them
    #[arg(short, long)]
    pub all: bool,
    #[command(flatten)]
    pub format: ListFormat,
    /// Show names only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist session update dev --gpus 2 --memory 64g --restart
  hoist session update dev --idle 3h")]
pub struct SessionUpdateArgs {
    /// GPUs, as for create; 0 means none
    #[arg(long, value_name = "GPUS")]
    pub gpus: Option<String>,
    /// Number of CPUs; 0 means the partition's default
    #[arg(long, value_name = "N")]
    pub cpus: Option<String>,
    /// Memory, such as 64g; 0 means the partition's default
    #[arg(short, long, value_name = "SIZE")]
    pub memory: Option<String>,
    /// Time limit of each start
    #[arg(long, value_name = "DURATION")]
    pub time: Option<String>,
    /// Stop after this long without input, CPU or GPU activity; 0 means never
    #[arg(long, value_name = "DURATION")]
    pub idle: Option<String>,
    /// Partition to run in
    #[arg(long, value_name = "NAME")]
    pub partition: Option<String>,
    /// If the change needs it, stop a running session and queue it again; its processes end
    #[arg(long)]
    pub restart: bool,
    #[command(flatten)]
    pub format: ListFormat,
    /// Name; admins can use USER/NAME
    #[arg(value_name = "SESSION")]
    pub session: String,
}

#[derive(Debug, Args)]
pub struct SessionNamesArgs {
    /// Name; admins can use USER/NAME
    #[arg(value_name = "SESSION", required = true)]
    pub sessions: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist session rm --force dev")]
pub struct SessionRmArgs {
    /// Stop a session that is running
    #[arg(short, long)]
    pub force: bool,
    #[command(flatten)]
    pub names: SessionNamesArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  hoist session open dev jupyter\n  hoist session open dev 6006 --port 16006")]
pub struct SessionOpenArgs {
    /// Local port [default: a free one]
    #[arg(short, long, value_name = "PORT")]
    pub port: Option<u16>,
    #[arg(value_name = "SESSION")]
    pub session: String,
    /// jupyter, code-server, or the port of a server that is already running
    #[arg(value_name = "SERVER")]
    pub server: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  ssh login.example hoist session ssh-config --via login.example >> ~/.ssh/config")]
pub struct SshConfigArgs {
    /// Machine of the cluster to which ssh logs in first [default: none, for ssh on such a machine]
    #[arg(long, value_name = "[USER@]HOST")]
    pub via: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  ssh -o 'ProxyCommand hoist session proxy %h' dev.hoist")]
pub struct SessionProxyArgs {
    /// Name, with or without .hoist
    #[arg(value_name = "SESSION")]
    pub session: String,
}
