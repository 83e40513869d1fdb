//! Commands for devices.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::ListFormat;

// `hoist device …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum DeviceCommand {
    /// Manage CDI specifications
    #[command(
        subcommand_required = true,
        arg_required_else_help = true,
        after_help = "Example:\n  hoist device cdi generate --output /etc/cdi/nvidia.yaml"
    )]
    Cdi {
        #[command(subcommand)]
        command: CdiCommand,
    },
    /// Show details of devices
    Inspect(DeviceInspectArgs),
    /// List devices and the containers that use them
    #[command(visible_alias = "list")]
    Ls(DeviceLsArgs),
    /// Make devices available again after set-aside
    Return(DeviceReturnArgs),
    /// Take devices out of service until they are returned
    SetAside(SetAsideArgs),
}

#[derive(Debug, Subcommand)]
pub enum CdiCommand {
    /// Generate a CDI specification for this machine's devices
    Generate(CdiGenerateArgs),
    /// List the CDI device names that --device accepts
    List(CdiListArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist device ls --format '{{.Name}}\\t{{.Holders}}'")]
pub struct DeviceLsArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Show names only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist device inspect -f '{{.Model}}' nvidia.com/gpu=0")]
pub struct DeviceInspectArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    #[arg(value_name = "KIND=NAME", required = true)]
    pub devices: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist device set-aside --reason 'fan is broken' nvidia.com/gpu=3")]
pub struct SetAsideArgs {
    /// Reason to show to users who request the device
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub reason: String,
    #[arg(value_name = "KIND=NAME", required = true)]
    pub devices: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist device return nvidia.com/gpu=3")]
pub struct DeviceReturnArgs {
    #[arg(value_name = "KIND=NAME", required = true)]
    pub devices: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist device cdi generate --output /etc/cdi/nvidia.yaml")]
pub struct CdiGenerateArgs {
    /// Kind of devices, such as nvidia.com/gpu [default: the first kind found]
    #[arg(long, value_name = "KIND", default_value = "")]
    pub kind: String,
    /// File to write to [default: standard output]
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// File format [default: from the file extension, otherwise yaml]
    #[arg(long, value_enum)]
    pub format: Option<CdiSpecFormat>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum CdiSpecFormat {
    Json,
    Yaml,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist device cdi list")]
pub struct CdiListArgs {}
