//! Networks as users define them, and a container's connections to them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use serde::{Deserialize, Serialize};

use super::{Protocol, RecordMeta};
use crate::id::{AttachmentId, NetworkId, NodeId, ServiceId};

/// The driver of networks that span nodes.
pub const OVERLAY_DRIVER: &str = "overlay";
/// The option that encrypts an overlay network's traffic between nodes.
pub const ENCRYPTED_OPTION: &str = "encrypted";

/// Parses the value of the `encrypted` option; the name without a value means true. Returns `None` for an invalid
/// value.
pub fn encrypted(value: &str) -> Option<bool> {
    if value.is_empty() { Some(true) } else { hoist_toolbox::parse_bool(value) }
}

/// A network as a user defines it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkSpec {
    pub name: String,
    /// `bridge`, `host`, `none`, `overlay`, `macvlan`, `ipvlan`; empty is `bridge`.
    pub driver: String,
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// Whether the network has no connection to other networks.
    pub internal: bool,
    pub attachable: bool,
    /// Whether the network carries the routing mesh, which connects the published ports of every node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ingress: bool,
    /// Whether the network is only a template for other networks; nothing can be connected to it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub config_only: bool,
    /// The template that the network was created from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_from: Option<String>,
    pub enable_ipv4: bool,
    pub enable_ipv6: bool,
    pub ipam: IpamSpec,
}

impl NetworkSpec {
    /// Driver options that enable an address family, unless the request decides that itself.
    pub const ENABLE_IPV4_OPTION: &str = "com.docker.network.enable_ipv4";
    pub const ENABLE_IPV6_OPTION: &str = "com.docker.network.enable_ipv6";

    /// Returns the pools with a subnet of an address family that is disabled. They have no effect.
    pub fn unused_pools(&self) -> impl Iterator<Item = &IpamPool> {
        let is_enabled = |subnet: &String| if subnet.contains(':') { self.enable_ipv6 } else { self.enable_ipv4 };
        self.ipam.pools.iter().filter(move |pool| !pool.subnet.as_ref().is_none_or(is_enabled))
    }
}

impl Default for NetworkSpec {
    fn default() -> Self {
        Self {
            name: String::new(),
            driver: String::new(),
            options: BTreeMap::new(),
            labels: BTreeMap::new(),
            internal: false,
            attachable: false,
            ingress: false,
            config_only: false,
            config_from: None,
            enable_ipv4: true,
            enable_ipv6: false,
            ipam: IpamSpec::default(),
        }
    }
}

/// The source of a network's addresses. With empty `pools`, the daemon chooses a free range.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IpamSpec {
    /// The IPAM driver: empty or `default`.
    pub driver: String,
    pub options: BTreeMap<String, String>,
    pub pools: Vec<IpamPool>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IpamPool {
    /// The subnet, as `address/prefix`.
    pub subnet: Option<String>,
    /// The part of `subnet` from which containers get their addresses.
    pub ip_range: Option<String>,
    pub gateway: Option<IpAddr>,
    /// Addresses that containers never get, each with a name.
    pub aux_addresses: BTreeMap<String, IpAddr>,
}

/// A container's requested connection to a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkAttachment {
    /// Name or id of the network.
    pub network: String,
    /// Further names by which others on the network reach the container.
    pub aliases: Vec<String>,
    /// `CONTAINER[:ALIAS]`: names that only this container can use to reach others on the network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<String>,
    pub ipv4: Option<Ipv4Addr>,
    pub ipv6: Option<Ipv6Addr>,
    pub link_local: Vec<IpAddr>,
    pub mac: Option<String>,
    pub interface_name: Option<String>,
    pub driver_options: BTreeMap<String, String>,
    /// Networks are connected in order from the highest to the lowest.
    pub priority: i32,
    /// The network with the highest value provides the default route.
    pub gateway_priority: i32,
}

/// The settings of a network that spans nodes, as assigned by the allocator; the same on every node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAllocation {
    /// The network's VXLAN identifier, 24 bits.
    pub vni: u32,
    /// The UDP port of the tunnels.
    pub port: u16,
    /// Every pool has a subnet and a gateway. Each node uses the gateway's address as its own on the network.
    pub pools: Vec<IpamPool>,
}

/// The addresses and names of a task or a service on a network that spans nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAddresses {
    pub network: NetworkId,
    /// The addresses, at most one of each family.
    pub addresses: Vec<IpAddr>,
    /// The names that resolve to these addresses, besides the container's own.
    pub names: Vec<String>,
}

/// A container on a network that spans nodes, when it does not belong to a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub id: AttachmentId,
    pub meta: RecordMeta,
    pub network: NetworkId,
    pub node: NodeId,
    /// The container's id in its engine.
    pub container: String,
    pub names: Vec<String>,
    /// The requested addresses.
    pub wanted: NetworkAttachment,
    /// The addresses that the allocator has assigned.
    pub addresses: Vec<IpAddr>,
    /// Why no address can be assigned.
    pub message: String,
}

/// A member of a network that spans nodes, as the network's nodes need to know it: a task, another container, or a
/// node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkMember {
    /// A task's id, or a prefixed one for other members; unique on the network.
    pub id: String,
    pub network: NetworkId,
    pub node: NodeId,
    /// The tunnel address of the member's node.
    pub node_address: IpAddr,
    /// The public key of the member's node, on an encrypted network. Nothing is sent to a node without a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_key: Option<String>,
    pub addresses: Vec<IpAddr>,
    /// All names that resolve to the member, starting with its container's name.
    pub names: Vec<String>,
    /// The service whose virtual address or published ports lead to this member.
    pub service: Option<ServiceId>,
    /// The address of the member's node on the routing mesh, if this is the mesh's network.
    #[serde(default)]
    pub via: Option<IpAddr>,
    /// Whether the member accepts new connections: it is running, is not unhealthy, and should keep running.
    pub serving: bool,
    /// Whether the member is running, but its health check has no result yet. It receives connections while no other
    /// member is serving.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starting: bool,
    /// Whether the member's node is down and other members have taken over, so that existing connections to it are
    /// reset.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost: bool,
}

/// A service's virtual address on a network that spans nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VirtualService {
    pub service: ServiceId,
    pub network: NetworkId,
    /// The virtual addresses, at most one of each family.
    pub addresses: Vec<IpAddr>,
    pub names: Vec<String>,
    /// The ports that the service publishes on every node, if this is the routing mesh's network.
    #[serde(default)]
    pub ports: Vec<MeshPort>,
}

/// A port on every node that is forwarded to a port of a service's tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MeshPort {
    pub protocol: Protocol,
    pub published: u16,
    pub target: u16,
}

/// A service's ports on the routing mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshPorts {
    pub network: NetworkId,
    pub ports: Vec<MeshPort>,
}
