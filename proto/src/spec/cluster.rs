//! The cluster's other records: nodes, networks, volumes, secrets, configs.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{
    DeviceKind, ENCRYPTED_OPTION, NetworkAllocation, NetworkSpec, OVERLAY_DRIVER, RecordMeta, VolumeSpec, encrypted,
};
use crate::{
    id::{ClusterId, ConfigId, NetworkId, NodeId, SecretId, VolumeId},
    label,
    protocol::Protocol,
};

/// A machine of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub meta: RecordMeta,
    pub spec: NodeSpec,
    pub description: NodeDescription,
    pub status: NodeStatus,
    pub manager: bool,
    /// `host:port` of the node's only port; empty while the cluster is this node alone.
    #[serde(default)]
    pub address: String,
    /// The address for traffic between containers; empty for the host of `address`.
    #[serde(default)]
    pub data_address: String,
    /// The node's raft membership, once it has requested to become a manager.
    #[serde(default)]
    pub raft: Option<RaftMember>,
    /// The node's own address on the routing mesh's network, assigned by the allocator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh_address: Option<IpAddr>,
    /// The node's IPv6 address on the routing mesh's network, if the network has IPv6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh_address6: Option<Ipv6Addr>,
}

impl Node {
    /// Returns the name by which users know the node: its own name if it has one, otherwise its machine's, otherwise
    /// the beginning of its id.
    pub fn display_name(&self) -> &str {
        let names = [self.spec.name.as_deref().unwrap_or_default(), &self.description.hostname];
        names.into_iter().find(|name| !name.is_empty()).unwrap_or_else(|| self.id.short())
    }

    /// Returns the node's own addresses on the routing mesh's network, at most one of each family.
    pub fn mesh_addresses(&self) -> Vec<IpAddr> {
        self.mesh_address.into_iter().chain(self.mesh_address6.map(IpAddr::V6)).collect()
    }

    /// Returns the address for traffic between containers; `None` while the cluster is this node alone.
    pub fn data_path(&self) -> Option<IpAddr> {
        let text = if self.data_address.is_empty() { &self.address } else { &self.data_address };
        // The address may have a port; an IPv6 address with a port is in brackets.
        let bare = text.parse().ok();
        bare.or_else(|| text.parse::<std::net::SocketAddr>().ok().map(|socket| socket.ip()))
    }

    /// Returns whether the node's daemon was announced to restart, and may still be silent for that reason.
    pub fn is_restarting(&self, now: Timestamp) -> bool {
        let until = self.spec.labels.get(label::RESTARTING_UNTIL).and_then(|seconds| seconds.parse::<i64>().ok());
        until.is_some_and(|until| now.as_second() < until)
    }
}

/// A manager's membership in raft.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftMember {
    pub id: u64,
    /// Whether the leader could reach this manager at the last attempt.
    pub reachable: bool,
}

/// The settings that users can change on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSpec {
    pub name: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub availability: Availability,
    pub role: Role,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    #[default]
    Active,
    Pause,
    Drain,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    #[default]
    Worker,
    Manager,
}

/// A node's machine, as its agent describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDescription {
    pub hostname: String,
    pub os: String,
    pub architecture: String,
    pub nano_cpus: u64,
    pub memory: u64,
    pub engine_version: String,
    /// The commit of the node's binary, and its time. Older agents do not report them, and older managers drop them.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub engine_commit: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub engine_commit_time: String,
    pub engine_labels: BTreeMap<String, String>,
    /// Counted generic resources by kind.
    pub generic_resources: BTreeMap<String, u64>,
    /// The node's devices, which are assigned to tasks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceKind>,
    /// The public key with which other nodes encrypt traffic to this one on encrypted networks. Older agents do not
    /// have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tunnel_key: Option<String>,
    /// The destinations of the machine's own routes, which the subnets of the cluster's networks avoid.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<String>,
    /// The issuer of the node's certificate, and the roots that the node trusts.
    pub tls: Option<NodeTls>,
    /// The newest version of the cluster's protocol that the node's binary supports.
    #[serde(skip_serializing_if = "Protocol::is_first")]
    pub protocol: Protocol,
    /// The oldest protocol version that the node's binary supports.
    #[serde(skip_serializing_if = "Protocol::is_first")]
    pub oldest_protocol: Protocol,
    /// Where the node's proxy listens while there are routes. Older agents do not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<ProxyPorts>,
}

/// The TCP ports of a node's proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyPorts {
    /// `None` means all addresses.
    pub address: Option<IpAddr>,
    pub http: u16,
    pub https: u16,
}

impl ProxyPorts {
    /// Returns whether a TCP port cannot be published beside these. `None` means all addresses.
    pub fn collides_with(self, address: Option<IpAddr>, port: u16) -> bool {
        // The proxy's socket for `::` also takes IPv4.
        let own = self.address.filter(|own| *own != Ipv6Addr::UNSPECIFIED);
        let shares_address = own.zip(address).is_none_or(|(own, other)| {
            own == other || own.is_ipv4() == other.is_ipv4() && (own.is_unspecified() || other.is_unspecified())
        });
        shares_address && [self.http, self.https].contains(&port)
    }
}

/// A node's certificate, as its agent describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeTls {
    /// PEM of the root certificates that the node trusts.
    pub trust: String,
    /// DER of the issuer's name.
    pub issuer: Vec<u8>,
    /// Key identifier of the issuer.
    pub issuer_key: Vec<u8>,
    /// The cluster's generation in which the certificate was issued.
    pub generation: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    pub state: NodeState,
    pub message: String,
    pub address: String,
    pub since: Timestamp,
    /// Whether the node has missed a heartbeat. Its tasks keep running, but new connections go to tasks on other nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub late: bool,
    /// Whether the node is down although its machine has answered ever since. Only its daemon is away, and its
    /// containers still run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_machine_running: bool,
    /// What the node's disk had reached when this status was written. A disk with less is an old copy.
    pub disk_age: u64,
    /// Whether the cluster was recovered, and the node has yet to report that it has stopped the tasks which that has lost.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_run_unknown_tasks: bool,
    /// Whether its machine was a member at a recovery, so that its disk may know of restores that the records lack.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_in_recovery: bool,
    /// Set while the node is set aside: it gets no new jobs, whatever its availability.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<Box<super::NodeFault>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    #[default]
    Unknown,
    Down,
    Ready,
    Disconnected,
}

/// A network of the cluster, or of one project.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClusterNetwork {
    pub id: NetworkId,
    pub meta: RecordMeta,
    pub spec: NetworkSpec,
    /// The compose project that owns the network.
    pub project: Option<String>,
    /// Key under `networks:` in the project's file.
    pub key: Option<String>,
    /// Whether the network is external: it already exists, and must not be created or removed here.
    pub external: bool,
    /// Whether the network is removed as soon as no task uses it.
    #[serde(default)]
    pub removing: bool,
    /// Set by the allocator, for a network that spans nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocation: Option<NetworkAllocation>,
    /// The network whose definition this one has changed. It returns if that release is rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<Box<ReplacedNetwork>>,
}

/// A project's network as it was before a release changed its definition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReplacedNetwork {
    pub id: NetworkId,
    pub spec: NetworkSpec,
    /// The fixed addresses of the services that were on it, by their names.
    pub addresses: BTreeMap<String, FixedAddresses>,
}

/// The addresses that a service asks for on a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FixedAddresses {
    pub ipv4: Option<Ipv4Addr>,
    pub ipv6: Option<Ipv6Addr>,
}

impl ClusterNetwork {
    /// Whether the network spans nodes.
    pub fn spans_nodes(&self) -> bool {
        !self.external && self.spec.driver == OVERLAY_DRIVER
    }

    /// Whether clients see the network with the scope `swarm`. Unless it spans nodes, each node has its own instance.
    pub fn has_swarm_scope(&self) -> bool {
        // On a single machine, the network of a job has neither a project nor a driver.
        self.spans_nodes() || !self.external && self.project.is_none() && !self.spec.driver.is_empty()
    }

    /// Whether the network's traffic between nodes is encrypted.
    pub fn is_encrypted(&self) -> bool {
        let option = self.spec.options.get(ENCRYPTED_OPTION);
        self.spans_nodes() && option.is_some_and(|value| encrypted(value) != Some(false))
    }
}

/// A volume of a project, created on each node that needs it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClusterVolume {
    pub id: VolumeId,
    pub meta: RecordMeta,
    pub spec: VolumeSpec,
    pub project: Option<String>,
    pub key: Option<String>,
    pub external: bool,
    /// Whether the volume belongs to no project: a node reported it or a service mounts it, and this record only shows
    /// where it is.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub noted: bool,
    /// Whether the volume is removed, with its data, as soon as no task uses it.
    #[serde(default)]
    pub removing: bool,
    /// The nodes that have the volume: first those that only reported it, then those that were assigned a task with it,
    /// the most recent last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeId>,
    /// How often each node's copy has been moved or restored, unless that is never. A higher generation outdates the others.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub generations: BTreeMap<NodeId, u64>,
    /// The node that lacks the volume although the records said that it had data there, while no other node has reported
    /// it. That happens when the records are older than a move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vanished_from: Option<NodeId>,
    /// The nodes whose copies a restore has replaced, or a user has given up, while they were away. Such a copy gets another
    /// name when its node is back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced_on: Vec<NodeId>,
    /// The nodes that have brought a volume of this name along when they joined. Its generation is another cluster's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub foreign_on: Vec<NodeId>,
    /// The nodes on which it has been created, but has neither files nor a claim.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub empty_on: Vec<NodeId>,
    /// The nodes whose lists of volumes do not show the result of its last move yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreported_by: Vec<NodeId>,
}

/// A secret's record. The bytes are encrypted before they reach a disk.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    pub id: SecretId,
    pub meta: RecordMeta,
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub data: Vec<u8>,
    /// The templating driver that expands placeholders on the node, before a container sees the data.
    #[serde(default)]
    pub templating: Option<DriverChoice>,
}

// Specs and records end up in logs; a secret must not.
impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secret").field("id", &self.id).field("name", &self.name).finish_non_exhaustive()
    }
}

/// A config's record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    pub id: ConfigId,
    pub meta: RecordMeta,
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub data: Vec<u8>,
    /// The templating driver that expands placeholders on the node, before a container sees the data.
    #[serde(default)]
    pub templating: Option<DriverChoice>,
}

/// A driver by name, with its options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DriverChoice {
    pub name: String,
    pub options: BTreeMap<String, String>,
}

/// The cluster itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: ClusterId,
    pub meta: RecordMeta,
    pub name: String,
    /// How many finished tasks are kept for each slot.
    pub task_history_limit: u32,
    #[serde(default)]
    pub spec: ClusterSpec,
    /// `None` while the cluster is a single node that others cannot join.
    #[serde(default)]
    pub pki: Option<Pki>,
    /// The protocol version that the managers have agreed on, which all of them support. It never decreases.
    #[serde(default, skip_serializing_if = "Protocol::is_first")]
    pub protocol: Protocol,
    /// Whether users have removed the routing mesh's network: only they can then create another one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mesh_by_hand: bool,
    /// Each recovery begins a generation with a higher number. The first one, 0, is not listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub generations: Vec<u64>,
}

impl Cluster {
    /// Returns the version of an upgrade that is not finished. A machine that has left its cluster has none, as no
    /// command could finish it there.
    pub fn unfinished_upgrade(&self) -> Option<&str> {
        self.pki.as_ref().and(self.spec.labels.get(label::UPGRADE)).map(String::as_str)
    }

    pub fn generation(&self) -> u64 {
        self.generations.last().copied().unwrap_or_default()
    }

    /// Returns the number of a generation that begins now. It comes from the clock, because this record may be that of a
    /// snapshot which is older than other recoveries.
    pub fn next_generation(&self, now: Timestamp) -> u64 {
        u64::try_from(now.as_millisecond()).unwrap_or_default().max(self.generation().saturating_add(1))
    }
}

/// The settings that users can change on the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSpec {
    pub labels: BTreeMap<String, String>,
    /// The time between an agent's heartbeats.
    pub heartbeat: Duration,
    /// How long a node's certificate is valid.
    pub certificate_life: Duration,
    /// Counts the rotations of the root that users have requested.
    pub force_rotate: u64,
    /// Whether managers need the unlock key when they start.
    pub autolock: bool,
    /// The ranges from which networks that span nodes get their subnets.
    pub address_pools: Vec<String>,
    pub subnet_size: u8,
    /// The UDP port for traffic between containers.
    pub data_port: u16,
    /// How many entries are written to the log before a manager makes a snapshot; `None` leaves that to the manager.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_interval: Option<u64>,
    /// How many entries are kept behind a snapshot for managers that lag; `None` leaves that to the manager.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries_for_slow_followers: Option<u64>,
    /// How many nodes keep an image that no registry has; `None` means [`super::DEFAULT_IMAGE_COPIES`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_copies: Option<u32>,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            labels: BTreeMap::new(),
            heartbeat: Duration::from_secs(5),
            certificate_life: Duration::from_hours(90 * 24),
            force_rotate: 0,
            autolock: false,
            address_pools: vec!["10.0.0.0/8".into()],
            subnet_size: 24,
            data_port: 4789,
            snapshot_interval: None,
            entries_for_slow_followers: None,
            image_copies: None,
        }
    }
}

/// The certificates by which nodes trust each other, and the secrets with which new ones join.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pki {
    /// PEM of the root certificate.
    pub root: String,
    /// PEM of the root certificate's private key.
    pub key: String,
    pub worker_secret: String,
    pub manager_secret: String,
    /// The new root CA, while a rotation is in progress.
    #[serde(default)]
    pub rotation: Option<RootCaRotation>,
    /// The key that opens locked managers.
    #[serde(default)]
    pub unlock_key: Option<[u8; 32]>,
}

/// The new root CA of a rotation in progress.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootCaRotation {
    pub root: String,
    pub key: String,
    /// The new root's certificate, cross-signed by the previous root.
    pub vouched: String,
}

// Records end up in logs; keys and secrets must not.
impl std::fmt::Debug for Pki {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pki").field("rotation", &self.rotation).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for RootCaRotation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rotation").finish_non_exhaustive()
    }
}
