//! The settings of a daemon's networks.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use hoist_proto::spec::ProxyPorts;

use crate::port_range::PortRange;
use crate::subnet::Subnet;

/// The settings of a daemon's networks.
#[derive(Debug, Clone)]
pub struct NetworksConfig {
    /// Networks live in `<data_root>/networks`.
    pub data_root: PathBuf,
    /// Namespaces and endpoints live in `<run_root>/netns` and `<run_root>/endpoints`.
    pub run_root: PathBuf,
    /// Empty for the machine's main daemon. Each further daemon on the machine needs a different one, which becomes
    /// part of the names of bridges and of the nftables table.
    pub instance: String,
    /// The bridge of the default network; by default `hoist0`, followed by the instance.
    pub bridge: Option<String>,
    /// The default network's subnets (`bip`); by default, they are taken from the pools.
    pub default_subnets: Vec<Subnet>,
    /// The host's addresses on the default network's bridge, each in one of the subnets. For other subnets, the first
    /// address is used.
    pub default_gateways: Vec<IpAddr>,
    /// The ranges of the default network's subnets from which containers get addresses (`fixed-cidr`).
    pub default_ranges: Vec<Subnet>,
    /// Routers that containers of the default network use instead of the host (`default-gateway`).
    pub default_routers: Vec<IpAddr>,
    /// Whether the default network has IPv6, even if no IPv6 subnet is set.
    pub default_ipv6: bool,
    /// Driver options of the default network.
    pub default_options: BTreeMap<String, String>,
    /// The default options of new networks, by driver.
    pub network_options: BTreeMap<String, BTreeMap<String, String>>,
    /// The ranges from which subnets are taken if none is requested.
    pub pools: Vec<SubnetPool>,
    /// The default MTU of new networks; `None` is the kernel's default.
    pub mtu: Option<u32>,
    /// The range from which host ports are taken if none is requested; `None` is the kernel's ephemeral range
    /// (`net.ipv4.ip_local_port_range`).
    pub ports: Option<PortRange>,
    /// Whether this process forwards connections that the kernel cannot translate: those to `::1`, and those over IPv6
    /// to a container that only has IPv4.
    pub relays: bool,
    /// Whether encrypted networks use the kernel's WireGuard if it is available. Otherwise this process encrypts the
    /// packets.
    pub kernel_wireguard: bool,
    /// The number of namespaces that are prepared in advance.
    pub ready_sandboxes: usize,
    /// Whether the networks are in a separate network namespace, whose traffic goes through this process. An ordinary
    /// user cannot change the host's namespace.
    pub own_namespace: bool,
    /// Where the proxy listens while there are routes.
    pub proxy: Option<ProxyPorts>,
    /// The settings of the containers' DNS service.
    pub dns: DnsOptions,
}

impl NetworksConfig {
    /// Returns the default settings, with the state below these two directories.
    pub fn new(data_root: impl Into<PathBuf>, run_root: impl Into<PathBuf>) -> Self {
        Self {
            data_root: data_root.into(),
            run_root: run_root.into(),
            instance: String::new(),
            bridge: None,
            default_subnets: Vec::new(),
            default_gateways: Vec::new(),
            default_ranges: Vec::new(),
            default_routers: Vec::new(),
            default_ipv6: false,
            default_options: BTreeMap::new(),
            network_options: BTreeMap::new(),
            pools: SubnetPool::defaults(),
            mtu: None,
            ports: None,
            relays: true,
            kernel_wireguard: true,
            ready_sandboxes: 4,
            own_namespace: false,
            proxy: None,
            dns: DnsOptions::default(),
        }
    }
}

/// An address range that is divided into subnets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubnetPool {
    /// The whole range.
    pub base: Subnet,
    /// The prefix length of each subnet.
    pub size: u8,
}

/// The prefix length of most default subnets.
const SMALL_SUBNET_PREFIX: u8 = 22;

impl SubnetPool {
    /// Returns the ranges from which Docker takes its subnets, in the same order, as users' firewalls and VPNs are
    /// often configured for them.
    ///
    /// The first three networks get Docker's large subnets. The others have 1,022 addresses each, which leaves room for
    /// hundreds of projects; a bridge cannot have more than 1,024 ports anyway.
    pub fn defaults() -> Vec<Self> {
        let pool = |a: u8, b: u8, prefix: u8, size: u8| Self {
            base: Subnet::new(Ipv4Addr::new(a, b, 0, 0).into(), prefix).expect("no prefix is longer than an address"),
            size,
        };
        vec![
            pool(172, 17, 16, 16),
            pool(172, 18, 16, 16),
            pool(172, 19, 16, 16),
            pool(172, 20, 14, SMALL_SUBNET_PREFIX),
            pool(172, 24, 14, SMALL_SUBNET_PREFIX),
            pool(172, 28, 14, SMALL_SUBNET_PREFIX),
            pool(192, 168, 16, SMALL_SUBNET_PREFIX),
        ]
    }
}

/// The settings of the containers' name service.
#[derive(Debug, Clone)]
pub struct DnsOptions {
    /// The file with the host's name servers.
    pub resolv_conf: PathBuf,
    /// Name servers to use instead of the host's.
    pub servers: Vec<IpAddr>,
}

impl Default for DnsOptions {
    fn default() -> Self {
        Self { resolv_conf: "/etc/resolv.conf".into(), servers: Vec::new() }
    }
}

/// The file in the run root to which the rootless network namespace is pinned.
const ROOTLESS_NAMESPACE_FILE: &str = "networks";

impl NetworksConfig {
    /// Returns where the namespace of the networks is pinned, if they have one of their own.
    pub fn namespace_pin(&self) -> Option<PathBuf> {
        self.own_namespace.then(|| self.run_root.join(ROOTLESS_NAMESPACE_FILE))
    }
}
