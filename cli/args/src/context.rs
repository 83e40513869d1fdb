//! Commands for contexts: named daemons.

use clap::{Args, Subcommand};

use super::ListFormat;

// `hoist context …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum ContextCommand {
    /// Create a context: a name for a daemon
    Create(ContextCreateArgs),
    /// Export a context to a tar archive
    Export(ContextExportArgs),
    /// Import a context from a tar archive
    Import(ContextImportArgs),
    /// Show details of contexts
    Inspect(ContextInspectArgs),
    /// Store a token from standard input in a context, and create that if necessary
    Login(ContextLoginArgs),
    /// List contexts
    #[command(visible_alias = "list")]
    Ls(ContextLsArgs),
    /// Remove contexts
    #[command(visible_alias = "remove")]
    Rm(ContextRmArgs),
    /// Print the name of the current context
    #[command(after_help = "Example:\n  hoist context show")]
    Show,
    /// Change a context
    Update(ContextUpdateArgs),
    /// Set the current context
    Use(ContextUseArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist context create far --docker host=ssh://root@10.0.0.1
  hoist context create far --docker host=tcp://10.0.0.1:2376,ca=ca.pem,cert=cert.pem,key=key.pem")]
pub struct ContextCreateArgs {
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
pub struct ContextUpdateArgs {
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
pub struct ContextExportArgs {
    #[arg(value_name = "CONTEXT")]
    pub name: String,
    /// File to write; - is standard output [default: CONTEXT.dockercontext]
    #[arg(value_name = "FILE")]
    pub file: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context import far far.tar")]
pub struct ContextImportArgs {
    #[arg(value_name = "CONTEXT")]
    pub name: String,
    /// File to read; - is standard input
    #[arg(value_name = "FILE")]
    pub file: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context inspect -f '{{.Endpoints.docker.Host}}' far")]
pub struct ContextInspectArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Names of the contexts [default: the current one]
    #[arg(value_name = "CONTEXT")]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context login prod < token")]
pub struct ContextLoginArgs {
    #[arg(value_name = "CONTEXT")]
    pub name: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context ls")]
pub struct ContextLsArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Show names only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context rm far")]
pub struct ContextRmArgs {
    /// Remove even the current context, and ignore contexts that do not exist
    #[arg(short, long)]
    pub force: bool,
    #[arg(value_name = "CONTEXT", required = true)]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist context use far; hoist ps; hoist context use default")]
pub struct ContextUseArgs {
    #[arg(value_name = "CONTEXT")]
    pub name: String,
}
