//! The types in requests to [`Networks`](crate::Networks), and in its responses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use hoist_proto::spec::{self, IpamPool, NetworkSpec, PortSpec, PublishedPort, VirtualService};
use serde::{Deserialize, Serialize};

use crate::key::NodeKey;
use crate::mac::MacAddress;
use crate::subnet::Subnet;

/// An existing network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// 64 hexadecimal digits.
    pub id: String,
    pub created: jiff::Timestamp,
    /// The network's definition. It contains address pools only for a template; the pools of other networks are in
    /// `subnets`.
    #[serde(flatten)]
    pub spec: NetworkSpec,
    /// The network's subnets, at most one per address family.
    #[serde(default)]
    pub subnets: Vec<NetworkSubnet>,
    /// The bridge's interface name; `None` for `host` and `none`.
    pub bridge: Option<String>,
    /// The bridge's original addresses, if Hoist did not create the bridge. Such a bridge keeps these addresses, and is
    /// not removed with the network.
    #[serde(default)]
    pub existing: Option<Vec<IpAddr>>,
    /// Set if the network spans machines.
    #[serde(default)]
    pub overlay: Option<Overlay>,
}

/// A subnet of an existing network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSubnet {
    pub subnet: Subnet,
    /// The range from which containers get their addresses, unless they request a specific one.
    #[serde(default)]
    pub ip_range: Option<Subnet>,
    /// The host's address in this subnet.
    pub gateway: IpAddr,
    /// Addresses that containers never get, by name.
    #[serde(default)]
    pub aux_addresses: BTreeMap<String, IpAddr>,
}

impl From<&NetworkSubnet> for IpamPool {
    fn from(own: &NetworkSubnet) -> Self {
        Self {
            subnet: Some(own.subnet.to_string()),
            ip_range: own.ip_range.map(|range| range.to_string()),
            gateway: Some(own.gateway),
            aux_addresses: own.aux_addresses.clone(),
        }
    }
}

/// This machine's part of a network that spans machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overlay {
    /// The network's VXLAN identifier, 24 bits; the same on all machines.
    pub vni: u32,
    /// The UDP port of the tunnels; the same on all machines.
    pub port: u16,
    /// This machine's tunnel endpoint.
    pub local: IpAddr,
    /// Whether this is the routing mesh's network: the gateway address belongs to this machine only, and other machines
    /// know it as a peer.
    #[serde(default)]
    pub mesh: bool,
}

/// A container on another machine that is connected to a network that spans machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayPeer {
    /// The peer's id, which is unique within its network.
    pub id: String,
    /// The address of the peer's machine. `None` for this machine, whose containers are already known.
    pub node: Option<IpAddr>,
    /// The public key of the peer's machine. On an encrypted network, nothing is sent to a peer without a key.
    #[serde(default)]
    pub key: Option<NodeKey>,
    /// The peer's MAC address, if it is not the default one derived from the IP address.
    #[serde(default)]
    pub mac: Option<MacAddress>,
    /// The peer's addresses on the network, at most one per family.
    pub addresses: Vec<IpAddr>,
    /// The peer's DNS names; the first one is used for reverse lookups.
    pub names: Vec<String>,
    /// The id of the [`VirtualService`](spec::VirtualService) that the peer belongs to.
    #[serde(default)]
    pub service: Option<String>,
    /// On the routing mesh's network: the mesh address of the peer's machine, through which packets for the peer must
    /// pass.
    #[serde(default)]
    pub via: Option<IpAddr>,
    /// Whether the peer accepts new connections. DNS prefers such members to the others.
    #[serde(default)]
    pub serving: bool,
    /// Whether the peer is not healthy yet. It receives connections to the virtual IP only while no member is serving.
    #[serde(default)]
    pub starting: bool,
    /// Whether the peer's machine is gone, in which case load-balanced connections to the peer are reset.
    #[serde(default)]
    pub lost: bool,
}

impl OverlayPeer {
    /// Converts a service to a peer, because it has names and addresses like a container.
    pub(crate) fn of_service(service: &VirtualService) -> Self {
        Self {
            id: format!("service {}", service.service),
            node: None,
            key: None,
            mac: None,
            addresses: service.addresses.clone(),
            names: service.names.clone(),
            service: None,
            via: None,
            serving: true,
            starting: false,
            lost: false,
        }
    }
}

/// How full a subnet is. Both numbers stop at `u64::MAX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubnetUsage {
    /// The addresses that are assigned or reserved.
    pub in_use: u64,
    /// The addresses that are left for containers without a static one.
    pub available: u64,
}

impl SubnetUsage {
    /// Counts the addresses of a subnet whose network has these endpoints.
    pub fn of(own: &NetworkSubnet, endpoints: &[Endpoint]) -> Self {
        let subnet = own.subnet;
        let mut used = BTreeSet::from([own.gateway]);
        used.extend([subnet.base(), subnet.last()].into_iter().filter(|address| !subnet.is_usable(*address)));
        used.extend(own.aux_addresses.values());
        used.extend(endpoints.iter().filter_map(|endpoint| endpoint.address(subnet.is_ipv6())));

        let range = own.ip_range.unwrap_or(subnet);
        let size = range.offset(range.last()).unwrap_or_default().saturating_add(1);
        let used_in_range = used.iter().filter(|address| range.contains(**address)).count();
        let available = size.saturating_sub(used_in_range as u128);
        Self { in_use: used.len() as u64, available: u64::try_from(available).unwrap_or(u64::MAX) }
    }
}

impl Network {
    /// Returns the subnet of an address family.
    pub fn subnet(&self, v6: bool) -> Option<&NetworkSubnet> {
        self.subnets.iter().find(|own| own.subnet.is_ipv6() == v6)
    }

    /// Returns the subnets, or a template's address pools, in the form of a definition.
    pub fn pools(&self) -> Vec<IpamPool> {
        if self.spec.config_only {
            self.spec.ipam.pools.clone()
        } else {
            self.subnets.iter().map(IpamPool::from).collect()
        }
    }

    /// Returns the host's address on the bridge.
    pub fn gateway(&self, v6: bool) -> Option<IpAddr> {
        self.subnet(v6).map(|own| own.gateway)
    }

    /// Returns the containers' gateway: the host, or the router that an auxiliary address names.
    pub fn default_gateway(&self, v6: bool) -> Option<IpAddr> {
        let name = if v6 { "DefaultGatewayIPv6" } else { "DefaultGatewayIPv4" };
        let named = self.subnet(v6).and_then(|own| own.aux_addresses.get(name).copied());
        named.or_else(|| self.gateway(v6))
    }

    /// Returns whether traffic to other machines is encrypted.
    pub fn is_encrypted(&self) -> bool {
        let option = self.spec.options.get(spec::ENCRYPTED_OPTION);
        // Invalid values were rejected when the network was created.
        self.overlay.is_some() && option.is_some_and(|value| spec::encrypted(value) != Some(false))
    }

    /// Returns whether this is `bridge`, `host` or `none`, which every machine has and which cannot be removed.
    pub fn is_predefined(&self) -> bool {
        matches!(self.spec.name.as_str(), "bridge" | "host" | "none")
    }
}

/// A network namespace that is ready for a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sandbox {
    /// The container that owns it.
    pub container: String,
    /// The pinned namespace, which the runtime uses as the path of the `network` namespace.
    pub path: PathBuf,
}

/// The network connections of a running container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkConnections {
    /// The container's endpoints, in the order in which they were connected.
    pub endpoints: Vec<Endpoint>,
    pub ports: Vec<PublishedPort>,
    /// The pinned namespace.
    pub sandbox: Option<PathBuf>,
}

/// A request to connect a container to a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConnectRequest {
    /// Name, id or unambiguous prefix of an id.
    pub network: String,
    /// A static address, inside the network's subnet.
    pub ipv4: Option<Ipv4Addr>,
    /// A static address, inside the network's subnet.
    pub ipv6: Option<Ipv6Addr>,
    /// Additional addresses for the interface (`link_local_ips`).
    pub link_local: Vec<IpAddr>,
    /// The MAC address, such as `02:42:…`; by default it is derived from the IP address.
    pub mac: Option<MacAddress>,
    /// Additional names on this network only. Several containers can share one; the addresses of all healthy ones are
    /// then returned in rotation.
    pub aliases: Vec<String>,
    /// Names that only this container can look up on the network, each with the other container's name there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, String>,
    /// The container's own names (name, short id, host name).
    pub names: Vec<String>,
    /// Driver options for this endpoint; unknown ones are rejected.
    pub driver_opts: BTreeMap<String, String>,
    /// The network with the highest value provides the default route; with equal values, the first by name.
    pub gw_priority: i64,
    /// Networks with higher values are connected first, which determines `eth0`, `eth1`, ….
    pub priority: i64,
    /// The interface's name in the container; by default the next free `ethN`.
    pub interface_name: Option<String>,
}

/// A container's connection to one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// 64 hexadecimal digits.
    pub id: String,
    pub container: String,
    /// The network's id.
    pub network: String,
    /// The network's name.
    pub network_name: String,
    /// The interface on the host; `None` on `host` and `none`.
    pub host_interface: Option<String>,
    /// The interface in the container; `None` on `host` and `none`.
    pub interface: Option<String>,
    pub mac: Option<MacAddress>,
    /// Address and prefix length.
    pub ipv4: Option<(Ipv4Addr, u8)>,
    /// Address and prefix length.
    pub ipv6: Option<(Ipv6Addr, u8)>,
    /// The gateway, if the network has access to other networks.
    pub gateway4: Option<Ipv4Addr>,
    /// The gateway, if the network has access to other networks.
    pub gateway6: Option<Ipv6Addr>,
    /// All of the container's names on this network.
    pub names: Vec<String>,
    /// The original request.
    pub request: ConnectRequest,
}

/// What a task with a route does on the routing mesh. Either way, only machines reach it there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MeshRole {
    /// It also needs the mesh's gateway: for published ports, or because it has no other network.
    Routed,
    /// It only answers the proxies.
    RoutedOnly,
}

impl MeshRole {
    /// As a driver option, the role is stored with the container and with its endpoint.
    const OPTION: &str = "hoist.mesh-role";

    /// Reads the role from an endpoint's driver options.
    pub fn of(options: &BTreeMap<String, String>) -> Option<Self> {
        let value = options.get(Self::OPTION)?;
        [Self::Routed, Self::RoutedOnly].into_iter().find(|role| role.name() == value)
    }

    pub fn to_option(self) -> (String, String) {
        (Self::OPTION.to_owned(), self.name().to_owned())
    }

    fn name(self) -> &'static str {
        match self {
            Self::Routed => "routed",
            Self::RoutedOnly => "routed-only",
        }
    }
}

/// What the proxy of routes does with its ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyActivity {
    /// There are no routes.
    Unused,
    Listening,
    Failing,
}

impl Endpoint {
    /// Returns `None` unless this connects a task with a route to the routing mesh.
    pub fn mesh_role(&self) -> Option<MeshRole> {
        MeshRole::of(&self.request.driver_opts)
    }

    /// Returns the container's address of a family.
    pub fn address(&self, v6: bool) -> Option<IpAddr> {
        if v6 { self.ipv6.map(|(address, _)| address.into()) } else { self.ipv4.map(|(address, _)| address.into()) }
    }
}

/// The network setup for a container's start. It is applied in one call, and rolled back completely if a part fails.
#[derive(Debug, Clone, Default)]
pub struct AttachRequest {
    /// The networks to connect to. Without any, the sandbox only has a loopback interface.
    pub networks: Vec<ConnectRequest>,
    /// The ports to publish.
    pub ports: Vec<PortSpec>,
    /// The settings of the container's name server.
    pub dns: DnsConfig,
}

/// The result of an [`AttachRequest`].
#[derive(Debug, Clone)]
pub struct AttachResult {
    /// The container's network namespace.
    pub sandbox: Sandbox,
    /// One endpoint per requested network, in the order in which they were connected.
    pub endpoints: Vec<Endpoint>,
    /// The ports as they were actually published.
    pub ports: Vec<PublishedPort>,
}

/// `dns`, `dns_search` and `dns_opt` of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsConfig {
    /// Name servers to use instead of the host's. They are contacted from inside the container's namespace.
    pub servers: Vec<IpAddr>,
    /// Search domains instead of the host's; a single `.` means none.
    pub search: Vec<String>,
    /// `options` of resolv.conf instead of the host's.
    pub options: Vec<String>,
}

/// Returns the prefix length of an additional address. Link-local ones must reach their neighbours.
pub(crate) fn link_local_prefix(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(address) if address.is_link_local() => 16,
        IpAddr::V6(address) if address.is_unicast_link_local() => 64,
        IpAddr::V4(_) => 32,
        IpAddr::V6(_) => 128,
    }
}
