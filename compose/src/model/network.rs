use serde::{Deserialize, Serialize};

use super::{ExtensionFields, Map, is_default};

/// A network of the project (06-networks.md).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Network {
    /// The network's real name: `<project>_<key>` unless given.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The driver; the engine's default if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver: Option<String>,
    /// The driver's options.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub driver_opts: Map<String>,
    /// Address ranges.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ipam: Ipam,
    /// Whether the network already exists and is not managed by the project.
    #[serde(default, skip_serializing_if = "is_default")]
    pub external: bool,
    /// Whether the network is isolated from external networks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub internal: bool,
    /// Whether containers outside the project may join.
    #[serde(default, skip_serializing_if = "is_default")]
    pub attachable: bool,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub labels: Map<String>,
    /// Whether IPv4 addresses are assigned; unset means yes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enable_ipv4: Option<bool>,
    /// Whether IPv6 addresses are assigned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enable_ipv6: Option<bool>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

/// Address management of a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Ipam {
    /// The driver; `default` if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver: Option<String>,
    /// Address ranges.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub config: Vec<IpamPool>,
    /// The driver's options.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub options: Map<String>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

/// One address range of a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct IpamPool {
    /// The subnet, `address/length`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subnet: Option<String>,
    /// The gateway's address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// The part of the subnet from which containers get their addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_range: Option<String>,
    /// Addresses that are reserved for the driver, by host name.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub aux_addresses: Map<String>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

/// A service's connection to a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceNetwork {
    /// Additional names on this network.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// The driver's options for this endpoint.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub driver_opts: Map<String>,
    /// The network with the highest value provides the default gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gw_priority: Option<f64>,
    /// The interface's name in the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface_name: Option<String>,
    /// A fixed IPv4 address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv4_address: Option<String>,
    /// A fixed IPv6 address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6_address: Option<String>,
    /// Link-local addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub link_local_ips: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac_address: Option<String>,
    /// Networks are joined in order of this value, the highest first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<f64>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

/// A published port, in the long syntax.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Port {
    /// A descriptive name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// `ingress` (balanced) or `host` (on each node).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// The host's address; all of them if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<String>,
    /// The container's port.
    pub target: u16,
    /// The host's port, or `first-last` to use a free one of that range; any free port if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub published: Option<String>,
    /// `tcp`, `udp` or `sctp`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
    /// The protocol of the application; only a hint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_protocol: Option<String>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

impl Port {
    /// Returns the protocol, which is `tcp` if unset.
    pub fn protocol(&self) -> &str {
        self.protocol.as_deref().unwrap_or("tcp")
    }

    /// Returns the first and the last host port that may be used; `None` means any.
    pub fn published_range(&self) -> Option<(u16, u16)> {
        let published = self.published.as_deref()?;
        let (first, last) = published.split_once('-').unwrap_or((published, published));
        match (first.parse().ok()?, last.parse().ok()?) {
            (0, 0) => None,
            range => Some(range),
        }
    }
}
