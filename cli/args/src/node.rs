//! Commands for nodes.

use clap::{Args, Subcommand};

use super::{ListFormat, service::TaskListFlags};

// `hoist node …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum NodeCommand {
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
