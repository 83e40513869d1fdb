//! The errors of network operations, with messages for users.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::{fmt, io};

use hoist_proto::spec::Protocol;

use crate::mac::InvalidMacError;
use crate::port_range::PortRange;
use crate::subnet::{InvalidSubnetError, Subnet};

/// The holder of a resource that is already in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResourceHolder {
    /// Another container, by its name, or by its id if it has no name.
    Container(String),
    /// A process of the host.
    Process {
        pid: i32,
        /// The command name of the process.
        name: String,
    },
    /// The proxy of routes.
    Proxy,
    /// The kernel reports that the resource is in use, but not by whom.
    Unknown,
}

impl fmt::Display for ResourceHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Container(name) => write!(f, "container {}", short(name)),
            Self::Process { pid, name } => write!(f, "process {name} (pid {pid})"),
            Self::Proxy => f.write_str("hoist-proxy, which serves the routes"),
            Self::Unknown => f.write_str("a process that cannot be identified"),
        }
    }
}

/// Returns a name unchanged, and an id shortened as in other messages.
pub(crate) fn short(name_or_id: &str) -> &str {
    let is_id = name_or_id.len() == 64 && name_or_id.bytes().all(|b| b.is_ascii_hexdigit());
    if is_id { &name_or_id[..12] } else { name_or_id }
}

/// An operation of [`Networks`](crate::Networks) that failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No network has this name or id.
    #[error("network {0} not found")]
    NotFound(String),
    /// The prefix matches several ids.
    #[error("network {0} is ambiguous: it is a prefix of several network IDs")]
    Ambiguous(String),
    /// A network with this name already exists.
    #[error("network with name {0} already exists")]
    Exists(String),
    /// The operation is not possible for `bridge`, `host` and `none`.
    #[error("{0} is a pre-defined network and cannot be {1}: operation is not permitted on predefined {0} network")]
    Predefined(String, &'static str),
    /// Containers are still connected to the network.
    #[error("network {name} is in use by {}", containers.join(", "))]
    InUse {
        name: String,
        /// The names (or IDs) of the connected containers.
        containers: Vec<String>,
    },
    /// The name is invalid.
    #[error("invalid network name {0:?}: expected visible characters, without leading or trailing spaces")]
    Name(String),
    /// The driver does not exist.
    #[error("network driver {0:?} is not supported: use bridge, macvlan, ipvlan, host or none")]
    Driver(String),
    /// A configuration-only network, or a network based on one, was requested in an invalid way.
    #[error("network {network}: {reason}")]
    Config {
        /// The requested network.
        network: String,
        reason: String,
    },
    /// Containers cannot be connected to a configuration-only network.
    #[error("containers cannot be connected to network {0}: it is a configuration for other networks")]
    ConfigOnly(String),
    /// This machine cannot take part in an overlay network.
    #[error("network {network} cannot span machines here: {reason}")]
    Overlay { network: String, reason: String },
    /// The IPAM driver does not exist.
    #[error("address management driver {0:?} is not supported: use default")]
    IpamDriver(String),
    /// A driver option is unknown or has an invalid value.
    #[error("driver option {option}={value:?}: {reason}")]
    DriverOption { option: String, value: String, reason: String },
    /// A subnet, range, gateway or other part of the address plan is invalid.
    #[error("invalid address plan: {0}")]
    Plan(String),
    /// Another network uses the subnet.
    #[error("subnet {subnet} overlaps {other} of network {network}")]
    Overlap {
        /// The requested subnet.
        subnet: Subnet,
        /// The existing subnet.
        other: Subnet,
        /// The network that uses the existing subnet.
        network: String,
    },
    /// The host uses the subnet.
    #[error("subnet {subnet} overlaps the host's route {route} on {interface}")]
    OverlapRoute {
        /// The requested subnet.
        subnet: Subnet,
        route: Subnet,
        /// The interface of the route.
        interface: String,
    },
    /// All default pools are in use.
    #[error(
        "no free {0} subnet is left in the default address pools: specify one, remove unused networks, or set \
         default-address-pools"
    )]
    PoolsExhausted(&'static str),
    /// All addresses of a network are in use.
    #[error("network {network} has no free address left in {range}")]
    AddressesExhausted {
        network: String,
        /// The range from which addresses are taken.
        range: Subnet,
    },
    /// The requested address is already in use.
    #[error("address {address} on network {network} is already in use by {holder}")]
    AddressInUse {
        address: IpAddr,
        network: String,
        /// The container that has the address.
        holder: String,
    },
    /// The requested address is outside the subnet, or the network does not have its family.
    #[error("address {address} cannot be used on network {network}: {reason}")]
    Address { address: IpAddr, network: String, reason: String },
    /// The container is already connected to the network.
    #[error("container {container} is already connected to network {network}")]
    AlreadyConnected { container: String, network: String },
    /// The container is not connected to the network.
    #[error("container {container} is not connected to network {network}")]
    NotConnected { container: String, network: String },
    /// `host` and `none` cannot be combined with other networks.
    #[error("network {network} cannot be combined with another network ({container})")]
    Exclusive { container: String, network: String },
    /// The network existed before the daemon was started, and could not be restored.
    #[error("network {network} is not usable: {reason}")]
    Unusable {
        network: String,
        /// The reason, as found when the daemon started.
        reason: String,
    },
    /// A container uses the host's network either from its creation or not at all.
    #[error(
        "container {0} cannot be connected to the host's network: this is only possible when a container is created"
    )]
    HostNetwork(String),
    /// The container has no sandbox.
    #[error("container {0} has no network namespace")]
    NoSandbox(String),
    /// The interface name is invalid or already exists.
    #[error("interface name {name:?} cannot be used: {reason}")]
    Interface { name: String, reason: String },
    /// The port is already in use.
    #[error("port {address}/{protocol} is already in use by {holder}")]
    PortInUse {
        /// Address and port.
        address: SocketAddr,
        protocol: Protocol,
        /// The holder of the port.
        holder: ResourceHolder,
    },
    /// All ports of the range are in use.
    #[error("no port is free in {range}/{protocol}")]
    PortsExhausted { range: PortRange, protocol: Protocol },
    /// The ranges of host and container ports have different lengths.
    #[error("host ports {host} do not match container ports {container}: ranges must have the same length")]
    PortRanges { host: PortRange, container: PortRange },
    /// A port cannot be published on an address that the host does not have.
    #[error("address {0} is not an address of this host")]
    HostAddress(IpAddr),
    /// A port cannot be published on an address of a family that the container does not have.
    #[error("a port of container {container} cannot be published on {host}: the container has no {family} address")]
    NoAddressOfFamily {
        container: String,
        /// The host's address.
        host: IpAddr,
        /// The name of the address family.
        family: &'static str,
    },
    /// The kernel drops responses for `::1`, and there is no relay for this protocol.
    #[error("a port of protocol {0} cannot be published on ::1: the kernel does not translate it; use 127.0.0.1")]
    HostLoopback6(Protocol),
    /// The kernel refused a socket that reserves a port.
    #[error("{action}")]
    Reserve {
        /// The attempted operation.
        action: String,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// There can only be one network with the driver `host` or `none`.
    #[error("only one network with driver {0} can exist")]
    Single(String),
    /// The instance's name cannot be part of an interface name.
    #[error("invalid instance {0:?}: at most 8 letters, digits and _ are allowed")]
    Instance(String),
    /// The id cannot be a file name.
    #[error("invalid container id {0:?}")]
    ContainerId(String),
    /// The container has no network through which ports can be published.
    #[error("ports of container {0} cannot be published: it is not on a bridge network with external access")]
    NotPublishable(String),
    /// Not a valid unicast MAC address.
    #[error(transparent)]
    Mac(#[from] InvalidMacError),
    /// Not of the form `address/length`.
    #[error(transparent)]
    Subnet(#[from] InvalidSubnetError),
    /// The kernel refused a netlink request.
    #[error("{action}")]
    Netlink {
        /// The attempted operation, with the names of the objects.
        action: String,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// A namespace could not be created, entered or pinned.
    #[error("network namespace {path}: {action}")]
    Namespace {
        /// The path of the namespace.
        path: PathBuf,
        /// The attempted operation.
        action: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// A kernel setting could not be read or written.
    #[error("kernel setting {name}")]
    Sysctl {
        /// The name as in `/proc/sys`, with dots.
        name: String,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// A state file could not be read or written; the source contains its path.
    #[error("network state")]
    State(#[source] io::Error),
    /// The content of a state file is invalid.
    #[error("network state {path}: {reason}")]
    Corrupt {
        /// The path of the state file.
        path: PathBuf,
        reason: String,
    },
}
