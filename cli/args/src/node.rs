//! Commands for nodes.

use std::{fmt, path::PathBuf};

use clap::{Args, Subcommand, ValueEnum};

use super::{ListFormat, service::TaskListFlags};

// `hoist node …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum NodeCommand {
    /// Install Hoist on machines over SSH, and add them to the cluster
    Add(AddArgs),
    /// Demote managers to workers
    Demote(NodeNamesArgs),
    /// Show details of nodes
    Inspect(InspectArgs),
    /// List nodes
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// Promote workers to managers
    Promote(NodeNamesArgs),
    /// List the tasks running on nodes
    Ps(PsArgs),
    /// Remove nodes from the cluster
    #[command(visible_alias = "remove")]
    Rm(RmArgs),
    /// Change the availability, role or labels of a node
    Update(UpdateArgs),
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  hoist node add --init prod ssh://admin@m1\n  hoist -c prod node add --label room=a ssh://admin@g1 ssh://admin@g2"
)]
pub struct AddArgs {
    /// Address or interface to advertise to other nodes [default: the address that reaches the manager]
    #[arg(long, value_name = "ADDRESS")]
    pub advertise_addr: Option<String>,
    /// Settings to install as /etc/hoist/daemon.json
    #[arg(long, value_name = "FILE")]
    pub daemon_json: Option<PathBuf>,
    /// Check the machines and print the plan, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub format: ListFormat,
    /// Directory with the release to install [default: the cluster's release, or else this binary unless it is only the client]
    #[arg(long, value_name = "DIR")]
    pub from: Option<PathBuf>,
    /// Create a cluster with this machine as its first manager, and a context of this name
    #[arg(long, value_name = "NAME")]
    pub init: Option<String>,
    /// Label of the new nodes
    #[arg(long = "label", value_name = "KEY[=VALUE]")]
    pub labels: Vec<String>,
    /// Role of the new nodes [default: worker]
    #[arg(long, value_enum)]
    pub role: Option<NodeRole>,
    /// Read sudo's password from the first line of standard input
    #[arg(long)]
    pub sudo_password_stdin: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// Machines, as ssh://[USER@]HOST[:PORT]
    #[arg(value_name = "ADDRESS", required = true)]
    pub addresses: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum NodeRole {
    Worker,
    Manager,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        })
    }
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist node promote worker1")]
pub struct NodeNamesArgs {
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist node inspect --pretty self")]
pub struct InspectArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Print in a readable format instead of JSON
    #[arg(long)]
    pub pretty: bool,
    #[arg(value_name = "self|NODE", required = true)]
    pub nodes: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist node ls --filter role=manager")]
pub struct LsArgs {
    /// Filter by a condition, such as role=manager, name=TEXT, node.label=KEY
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    #[command(flatten)]
    pub format: ListFormat,
    /// Show ids only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist node ps worker1")]
pub struct PsArgs {
    #[command(flatten)]
    pub list: TaskListFlags,
    #[arg(value_name = "self|NODE")]
    pub nodes: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist node rm worker1")]
pub struct RmArgs {
    /// Remove nodes even if they are up
    #[arg(short, long)]
    pub force: bool,
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist node update --availability drain worker1")]
pub struct UpdateArgs {
    /// Availability of the node: active, pause or drain
    #[arg(long, value_name = "WORD")]
    pub availability: Option<String>,
    /// Add or change a label
    #[arg(long = "label-add", value_name = "KEY[=VALUE]")]
    pub label_add: Vec<String>,
    /// Remove a label
    #[arg(long = "label-rm", value_name = "KEY")]
    pub label_rm: Vec<String>,
    /// Role of the node: worker or manager
    #[arg(long, value_name = "ROLE")]
    pub role: Option<String>,
    /// With --availability drain, wait until all tasks on the node have stopped
    #[arg(long, requires = "availability")]
    pub wait: bool,
    #[arg(value_name = "NODE")]
    pub node: String,
}
