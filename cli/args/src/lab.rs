//! Commands for labs: clusters of simulated machines in network namespaces.

use clap::{Args, Subcommand};

use super::ListFormat;

// `hoist lab …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum LabCommand {
    /// Start a lab and create a cluster of its machines
    Up(LabUpArgs),
    /// Remove a lab with all its machines and data
    Down(LabDownArgs),
    /// List the machines of labs
    #[command(visible_alias = "list")]
    Ls(LabLsArgs),
    /// Run a command in a machine's network, with hoist commands going to its daemon
    Exec(LabExecArgs),
    /// Disconnect machines from the others
    Cut(LabCutArgs),
    /// Undo the effects of cut and slow
    Heal(LabHealArgs),
    /// Limit the bandwidth of machines, or add delay and packet loss
    Slow(LabSlowArgs),
    /// Simulate a power failure: kill machines' daemons and containers, and empty their run roots
    Kill(LabKillArgs),
    /// Shut down machines' daemons cleanly; their containers keep running
    Stop(LabNodesArgs),
    /// Start machines that were killed or stopped
    Start(LabNodesArgs),
}

// Selects a lab.
#[derive(Debug, Clone, Args)]
pub struct LabSelector {
    /// Name of the lab
    #[arg(long = "lab", value_name = "NAME", default_value = "lab")]
    pub name: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:
  hoist lab up --managers 3 --workers 4
  hoist -c lab-m1 node ls")]
pub struct LabUpArgs {
    /// Number of managers, named m1, m2, …
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub managers: u16,
    /// Number of workers, named w1, w2, …
    #[arg(long, value_name = "N", default_value_t = 2)]
    pub workers: u16,
    /// Subnet of the machines; its last address is the host's
    #[arg(long, value_name = "CIDR", default_value = "10.213.0.0/24")]
    pub subnet: String,
    /// Start the machines without creating a cluster
    #[arg(long)]
    pub no_swarm: bool,
    /// Configuration file for all daemons, as for hoist daemon --config-file
    #[arg(long, value_name = "FILE")]
    pub daemon_config: Option<std::path::PathBuf>,
    #[command(flatten)]
    pub lab: LabSelector,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist lab down")]
pub struct LabDownArgs {
    #[command(flatten)]
    pub lab: LabSelector,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist lab ls --format '{{.Name}} {{.Address}}'")]
pub struct LabLsArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Show names only
    #[arg(short, long)]
    pub quiet: bool,
    /// Name of the lab [default: all]
    #[arg(long, value_name = "NAME")]
    pub lab: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist lab exec w1 -- wget -qO- http://10.213.0.1:8080")]
pub struct LabExecArgs {
    #[command(flatten)]
    pub lab: LabSelector,
    #[arg(value_name = "NODE")]
    pub node: String,
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub command: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist lab cut m1                  isolate m1
  hoist lab cut m1 w1 w2            isolate three machines, which still reach each other
  hoist lab cut m1 --from m2        cut only the link between m1 and m2
  hoist lab cut m1 --hears          m1 receives packets, but can send none")]
pub struct LabCutArgs {
    /// Disconnect them from these machines only
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub from: Vec<String>,
    /// Cut only one direction: the machines still receive, but cannot send
    #[arg(long, conflicts_with = "speaks")]
    pub hears: bool,
    /// Cut only the other direction: the machines can send, but do not receive
    #[arg(long)]
    pub speaks: bool,
    #[command(flatten)]
    pub lab: LabSelector,
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist lab heal")]
pub struct LabHealArgs {
    #[command(flatten)]
    pub lab: LabSelector,
    /// Machines to reconnect [default: all]
    #[arg(value_name = "NODE")]
    pub nodes: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist lab slow w1 --rate 1m")]
pub struct LabSlowArgs {
    /// Maximum rate at which a machine sends, in bytes per second
    #[arg(long, value_name = "BYTES")]
    pub rate: Option<String>,
    /// Delay for each packet
    #[arg(long, value_name = "DURATION")]
    pub delay: Option<String>,
    /// Random variation of the delay
    #[arg(long, value_name = "DURATION", requires = "delay")]
    pub jitter: Option<String>,
    /// Packet loss in percent
    #[arg(long, value_name = "PERCENT")]
    pub loss: Option<f64>,
    #[command(flatten)]
    pub lab: LabSelector,
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist lab kill m1")]
pub struct LabKillArgs {
    /// Kill only the daemon; containers keep running
    #[arg(long)]
    pub daemon: bool,
    #[command(flatten)]
    pub lab: LabSelector,
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist lab start m1")]
pub struct LabNodesArgs {
    #[command(flatten)]
    pub lab: LabSelector,
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
}
