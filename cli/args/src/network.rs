//! Commands for networks.

use clap::{Args, Subcommand};

use super::{ListFormat, container::PruneArgs};

// `hoist network …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum NetworkCommand {
    /// Connect a container to a network
    Connect(ConnectArgs),
    /// Create a network
    Create(CreateArgs),
    /// Disconnect a container from a network
    Disconnect(DisconnectArgs),
    /// Show details of networks
    Inspect(InspectArgs),
    /// List networks
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// Remove unused networks
    Prune(PruneArgs),
    /// Remove networks
    #[command(visible_alias = "remove")]
    Rm(RmArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist network connect --alias db backend postgres")]
pub struct ConnectArgs {
    /// Additional name of the container on the network
    #[arg(long = "alias", value_name = "NAME", value_delimiter = ',')]
    pub aliases: Vec<String>,
    /// Driver option
    #[arg(long = "driver-opt", value_name = "KEY=VALUE", value_delimiter = ',')]
    pub driver_opts: Vec<String>,
    /// Priority of this network's default route; the highest wins
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub gw_priority: Option<i64>,
    /// IPv4 address of the container
    #[arg(long, value_name = "IP")]
    pub ip: Option<std::net::Ipv4Addr>,
    /// IPv6 address of the container
    #[arg(long, value_name = "IP")]
    pub ip6: Option<std::net::Ipv6Addr>,
    /// Add a link to another container
    #[arg(long = "link", value_name = "NAME[:ALIAS]")]
    pub links: Vec<String>,
    /// Link-local address of the container
    #[arg(long = "link-local-ip", value_name = "IP", value_delimiter = ',')]
    pub link_local_ips: Vec<std::net::IpAddr>,
    #[arg(value_name = "NETWORK")]
    pub network: String,
    #[arg(value_name = "CONTAINER")]
    pub container: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist network create --subnet 10.9.0.0/24 --internal backend")]
pub struct CreateArgs {
    /// Let standalone containers attach to the network
    #[arg(long)]
    pub attachable: bool,
    /// Reserved address, which no container gets
    #[arg(long = "aux-address", value_name = "NAME=IP", value_delimiter = ',')]
    pub aux_addresses: Vec<String>,
    /// Network to copy the configuration from
    #[arg(long, value_name = "NETWORK")]
    pub config_from: Option<String>,
    /// Create only a configuration, for use with --config-from
    #[arg(long)]
    pub config_only: bool,
    /// Network driver
    #[arg(short, long, value_name = "NAME", default_value = "bridge")]
    pub driver: String,
    /// Gateway of the subnet
    #[arg(long = "gateway", value_name = "IP", value_delimiter = ',')]
    pub gateways: Vec<std::net::IpAddr>,
    /// Create the cluster's routing-mesh network
    #[arg(long)]
    pub ingress: bool,
    /// Restrict external access to the network
    #[arg(long)]
    pub internal: bool,
    /// Part of the subnet from which containers get addresses
    #[arg(long = "ip-range", value_name = "CIDR", value_delimiter = ',')]
    pub ip_ranges: Vec<String>,
    /// IP address management driver
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub ipam_driver: String,
    /// Option for the IP address management driver
    #[arg(long = "ipam-opt", value_name = "KEY=VALUE", value_delimiter = ',')]
    pub ipam_opts: Vec<String>,
    /// Enable IPv4 addresses [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub ipv4: Option<bool>,
    /// Enable IPv6 addresses
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub ipv6: Option<bool>,
    /// Add a label
    #[arg(long = "label", value_name = "KEY[=VALUE]")]
    pub labels: Vec<String>,
    /// Driver option
    #[arg(short, long = "opt", value_name = "KEY=VALUE")]
    pub opts: Vec<String>,
    /// Scope of the network: local or swarm
    #[arg(long, value_name = "SCOPE")]
    pub scope: Option<String>,
    /// Subnet of the network
    #[arg(long = "subnet", value_name = "CIDR", value_delimiter = ',')]
    pub subnets: Vec<String>,
    #[arg(value_name = "NETWORK")]
    pub name: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist network disconnect backend postgres")]
pub struct DisconnectArgs {
    /// Disconnect the container even if it no longer exists
    #[arg(short, long)]
    pub force: bool,
    #[arg(value_name = "NETWORK")]
    pub network: String,
    #[arg(value_name = "CONTAINER")]
    pub container: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist network inspect -f '{{range .Containers}}{{.Name}} {{end}}' backend")]
pub struct InspectArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Show more details
    #[arg(short, long)]
    pub verbose: bool,
    #[arg(value_name = "NETWORK", required = true)]
    pub networks: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist network ls --filter driver=bridge")]
pub struct LsArgs {
    /// Filter by a condition, such as driver=bridge, name=TEXT, label=KEY
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    #[command(flatten)]
    pub format: ListFormat,
    /// Do not truncate ids
    #[arg(long)]
    pub no_trunc: bool,
    /// Show ids only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist network rm backend")]
pub struct RmArgs {
    /// Ignore networks that do not exist
    #[arg(short, long)]
    pub force: bool,
    #[arg(value_name = "NETWORK", required = true)]
    pub networks: Vec<String>,
}
