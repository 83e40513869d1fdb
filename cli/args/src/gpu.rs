//! Commands for the GPUs of all nodes.

use clap::{Args, Subcommand};

use super::ListFormat;

// `hoist gpu …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum GpuCommand {
    /// List the GPUs of all nodes, with their load and the jobs or containers that use them
    #[command(visible_alias = "list")]
    Ls(GpuLsArgs),
    /// Show a live view of the load on GPUs
    Top(GpuTopArgs),
    /// Drain GPUs: do not assign them to new jobs or containers until they are returned
    Drain(GpuDrainArgs),
    /// Make drained or faulty GPUs available again
    Return(GpuReturnArgs),
    /// Test the GPUs, their driver and the network between the nodes with short jobs
    Check(GpuCheckArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Exits with 1 if a check has failed, and with 2 if something could not be checked.

Example:
  hoist gpu check --node lab1 --node lab2")]
pub struct GpuCheckArgs {
    /// Check only this node; can be repeated
    #[arg(long = "node", value_name = "NODE")]
    pub nodes: Vec<String>,
    /// Check only the nodes of this partition, and run the jobs in it
    #[arg(long, value_name = "NAME")]
    pub partition: Option<String>,
    /// Time that a job may wait in the queue; a driver or a peer has as long to answer, up to 1m
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = hoist_proto::unit::parse_duration)]
    pub timeout: std::time::Duration,
    #[command(flatten)]
    pub format: ListFormat,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist gpu ls --format '{{.Node}} {{.Device}} {{.Utilisation}}'")]
pub struct GpuLsArgs {
    #[command(flatten)]
    pub which: GpuFilterArgs,
    #[command(flatten)]
    pub format: ListFormat,
    /// Show names only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
pub struct GpuFilterArgs {
    /// Show only the devices of this node
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Show all kinds of devices, not only GPUs
    #[arg(short, long)]
    pub all: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist gpu top --no-stream --format json")]
pub struct GpuTopArgs {
    #[command(flatten)]
    pub which: GpuFilterArgs,
    /// Print once and exit
    #[arg(long)]
    pub no_stream: bool,
    #[command(flatten)]
    pub format: ListFormat,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist gpu drain --node lab2 --reason 'fan is broken' nvidia.com/gpu=3")]
pub struct GpuDrainArgs {
    /// Node that has the devices [default: this node]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Reason to show to users who request the device
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    #[arg(value_name = "KIND=NAME", required = true)]
    pub devices: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist gpu return --node lab2 nvidia.com/gpu=3")]
pub struct GpuReturnArgs {
    /// Node that has the devices [default: this node]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    #[arg(value_name = "KIND=NAME", required = true)]
    pub devices: Vec<String>,
}
