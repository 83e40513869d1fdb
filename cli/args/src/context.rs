//! Commands for contexts: named daemons.

use clap::{Args, Subcommand};

use super::ListFormat;

// `hoist context …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum ContextCommand {
    /// Create a context: a name for a daemon
    Create(CreateArgs),
    /// Export a context to a tar archive
    Export(ExportArgs),
    /// Import a context from a tar archive
    Import(ImportArgs),
    /// Show details of contexts
    Inspect(InspectArgs),
    /// List contexts
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// Remove contexts
    #[command(visible_alias = "remove")]
    Rm(RmArgs),
    /// Print the name of the current context
    #[command(after_help = "Example:\n  hoist context show")]
    Show,
    /// Change a context
    Update(UpdateArgs),
    /// Set the current context
    Use(UseArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist context create far --docker host=ssh://root@10.0.0.1
  hoist context create far --docker host=tcp://10.0.0.1:2376,ca=ca.pem,cert=cert.pem,key=key.pem")]
pub struct CreateArgs {
    /// Description of the context
    #[arg(long, value_name = "TEXT")]
    pub description: Option<String>,
    /// Daemon to connect to: host=URL, and for TLS ca=FILE, cert=FILE, key=FILE
    #[arg(long, value_name = "KEY=VALUE,...")]
    pub docker: Option<String>,
    /// Copy the settings of another context
    #[arg(long, value_name = "CONTEXT", conflicts_with = "docker")]
    pub from: Option<String>,
    #[arg(value_name = "CONTEXT")]
    pub name: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context update far --description 'server in the basement'")]
pub struct UpdateArgs {
    /// Description of the context
    #[arg(long, value_name = "TEXT")]
    pub description: Option<String>,
    /// Daemon to connect to: host=URL, and for TLS ca=FILE, cert=FILE, key=FILE
    #[arg(long, value_name = "KEY=VALUE,...")]
    pub docker: Option<String>,
    #[arg(value_name = "CONTEXT")]
    pub name: String,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hoist context export far far.tar   (on another machine: hoist context import far far.tar)"
)]
pub struct ExportArgs {
    #[arg(value_name = "CONTEXT")]
    pub name: String,
    /// File to write; - is standard output [default: CONTEXT.dockercontext]
    #[arg(value_name = "FILE")]
    pub file: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context import far far.tar")]
pub struct ImportArgs {
    #[arg(value_name = "CONTEXT")]
    pub name: String,
    /// File to read; - is standard input
    #[arg(value_name = "FILE")]
    pub file: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context inspect -f '{{.Endpoints.docker.Host}}' far")]
pub struct InspectArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Names of the contexts [default: the current one]
    #[arg(value_name = "CONTEXT")]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context ls")]
pub struct LsArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Show names only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context rm far")]
pub struct RmArgs {
    /// Remove even the current context, and ignore contexts that do not exist
    #[arg(short, long)]
    pub force: bool,
    #[arg(value_name = "CONTEXT", required = true)]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context use far; hoist ps; hoist context use default")]
pub struct UseArgs {
    #[arg(value_name = "CONTEXT")]
    pub name: String,
}
