//! `hoist route`

use clap::{Args, Subcommand};

use crate::ListFormat;

#[derive(Debug, Subcommand)]
pub enum RouteCommand {
    /// List routes, with their ready tasks, certificates and errors
    #[command(visible_alias = "list")]
    Ls(RouteLsArgs),
    /// Order certificates from an ACME authority, or show the settings
    Acme(RouteAcmeArgs),
    /// Print the certificate of the local authority, for clients to trust
    #[command(after_help = "Example:\n  hoist route ca >hoist.crt; curl --cacert hoist.crt https://shop.localhost")]
    Ca,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist route ls --format json")]
pub struct RouteLsArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Show addresses only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Giving --email accepts the authority's terms of service, and replaces all earlier settings.

Example:
  hoist route acme --email ops@example.com")]
pub struct RouteAcmeArgs {
    /// Contact address of the account
    #[arg(long, value_name = "ADDRESS")]
    pub email: Option<String>,
    /// Directory of the authority [default: Let's Encrypt]
    #[arg(long, value_name = "URL", requires = "email")]
    pub directory: Option<String>,
    /// Key id of an external account; its key is read from standard input
    #[arg(long, value_name = "ID", requires = "email")]
    pub eab_id: Option<String>,
    /// Program on the managers that sets DNS records, called with present or cleanup, a name and a value
    #[arg(long, value_name = "PATH", requires = "email")]
    pub dns_command: Option<String>,
    /// Stop ordering and renewing certificates
    #[arg(long, conflicts_with = "email")]
    pub off: bool,
}
