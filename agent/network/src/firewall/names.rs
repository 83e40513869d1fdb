//! The names of the table and its parts.

/// The name of a daemon's table. Each daemon on a machine has a separate one.
#[derive(Debug, Clone)]
pub(crate) struct FirewallNames {
    pub(crate) table: String,
}

impl FirewallNames {
    pub(crate) fn new(instance: &str) -> Self {
        Self { table: if instance.is_empty() { "hoist".into() } else { format!("hoist-{instance}") } }
    }
}

pub(super) const RAW_CHAIN: &str = "raw";
pub(super) const PREROUTING_CHAIN: &str = "prerouting";
pub(super) const OUTPUT_CHAIN: &str = "output";
pub(super) const PUBLISHED_CHAIN: &str = "published";
pub(super) const FORWARD_CHAIN: &str = "forward";
pub(super) const POSTROUTING_CHAIN: &str = "postrouting";

/// The chain that records which machine has forwarded a packet.
pub(super) const MESH_CHAIN: &str = "mesh";
/// The set of the mesh network's bridges.
pub(super) const MESH_BRIDGES: &str = "mesh-bridges";
/// Maps the link addresses of other machines on that network to marks.
pub(super) const MESH_MACHINES: &str = "mesh-machines";
/// The addresses of the other machines.
pub(super) const MESH_SOURCES: &str = "mesh-sources";
pub(super) const MESH_SOURCES6: &str = "mesh-sources6";
/// Maps protocol and port to verdicts, for connections over IPv4 and over IPv6.
pub(super) const MESH_PORTS: &str = "mesh-ports";
pub(super) const MESH_PORTS6: &str = "mesh-ports6";

/// The set of bridges whose outbound connections are relayed by this process.
pub(super) const RELAYED_BRIDGES_SET: &str = "carried";
/// The chains that mark connections that keep the client's source address, and their responses.
pub(super) const CLIENT_MARK_CHAIN: &str = "callers";
pub(super) const REPLY_MARK_CHAIN: &str = "answers";

/// The set of all our bridges.
pub(super) const BRIDGES_SET: &str = "bridges";
/// Maps the bridge that a packet leaves to a verdict; only contains internal bridges.
pub(super) const BRIDGE_EGRESS_MAP: &str = "leaving";
/// Maps the bridge that a packet enters to a verdict.
pub(super) const BRIDGE_INGRESS_MAP: &str = "entering";
/// Maps source addresses to verdicts, for networks whose addresses are replaced by the host's.
pub(super) const SOURCES4: &str = "sources4";
pub(super) const SOURCES6: &str = "sources6";
/// Published ports: protocol and port → container's address and port.
pub(super) const PORTS4: &str = "ports4";
pub(super) const PORTS6: &str = "ports6";
/// Published ports of one host address: address, protocol and port → container's address and port.
pub(super) const PORTS4_AT: &str = "ports4-at";
pub(super) const PORTS6_AT: &str = "ports6-at";
/// Ports of the default network's gateway, which containers also reach at their own: like [`PORTS4`].
pub(super) const GATEWAY_PORTS: &str = "gateway-ports";
/// Ports that are open at containers' own addresses: address, protocol and port.
pub(super) const OPEN_PORTS4: &str = "open4";
pub(super) const OPEN_PORTS6: &str = "open6";

/// The chain for packets that enter a bridge.
pub(super) fn enter_chain(bridge: &str) -> String {
    format!("enter-{bridge}")
}

/// The chain for packets that leave an internal bridge.
pub(super) fn leave_chain(bridge: &str) -> String {
    format!("leave-{bridge}")
}

/// The chain for new connections out of a bridge's subnet.
pub(super) fn postrouting_chain(bridge: &str) -> String {
    format!("post-{bridge}")
}
