//! `hoist route`

use clap::{Args, Subcommand, ValueEnum};

use crate::ListFormat;

#[derive(Debug, Subcommand)]
pub enum RouteCommand {
    /// List routes, with their ready tasks, certificates and errors
    #[command(visible_alias = "list")]
    Ls(RouteLsArgs),
    /// Show the requests that the proxies of all nodes have answered
    Logs(RouteLogsArgs),
    /// Answer the requests for a host with 503, or serve it again
    Maintenance(RouteMaintenanceArgs),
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
#[command(
    after_help = "Fields: Time, Node, Client, Method, Host, Path, Status, Bytes, Micros, Service, Task, UserAgent

Examples:
  hoist route logs -f --tail 20 shop.example.com
  hoist route logs --since 1h --format '{{.Status}} {{.Path}}' '*.example.com'"
)]
pub struct RouteLogsArgs {
    /// Show only this host, or the hosts of a wildcard
    #[arg(value_name = "HOST")]
    pub host: Option<String>,
    /// Keep showing new requests
    #[arg(short, long)]
    pub follow: bool,
    /// Number of requests to show from the end, of all nodes together
    #[arg(short = 'n', long, value_name = "N", default_value = "all")]
    pub tail: String,
    /// Show requests since a time, such as 2026-01-02T13:23:37Z, or an age, such as 42m
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Format each request as json, or with a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "The services keep running. Maintenance lasts until it is turned off, also across releases.

Example:
  hoist route maintenance shop.example.com on")]
pub struct RouteMaintenanceArgs {
    /// Host or wildcard of a route, or one host of such a wildcard
    #[arg(value_name = "HOST")]
    pub host: String,
    /// Whether the host is in maintenance
    #[arg(value_name = "on|off")]
    pub state: MaintenanceState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum MaintenanceState {
    On,
    Off,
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
