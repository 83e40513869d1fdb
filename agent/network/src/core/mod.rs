//! The networks and containers of this machine, and all changes to them: synchronous, one caller at a time.
//!
//! Each change first chooses addresses, names and ports, then acts in as few system calls as the kernel allows, and
//! finally saves the result. A change that fails is undone.

mod attach;
mod balance;
mod bridge;
mod config;
mod data_path;
mod direct;
mod endpoint;
mod guard;
mod host;
mod ignored;
mod mesh;
mod mesh_file;
mod network;
mod open_ports;
mod overlay;
mod proxy_ports;
mod publish;
mod restore;
mod route;
mod secure;
mod sysctl;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::sync::Arc;

pub use self::ignored::{ignored_endpoint_options, ignored_network_settings};
use self::overlay::OverlayTunnel;
use crate::dns::{DnsDirectory, DnsServer, ResolverSockets};
use crate::error::{Error, ResourceHolder};
use crate::firewall::{BridgeRules, Conntrack, Firewall, FirewallNames, VipBalancer};
use crate::ipam::AddressAllocator;
use crate::key::PrivateKey;
use crate::model::Network;
use crate::namespaces::NetworkNamespaces;
use crate::netlink::{NetlinkError, Rtnl};
use crate::options::{NetworksConfig, SubnetPool as AddressPool};
use crate::ports::{LoopbackRelays, PublishedPortTable};
use crate::sandbox::{SandboxPool, VethPair};
use crate::secure::EncryptedTunnel;
use crate::settings::BridgeSettings;
use crate::store::{ContainerNetworkRecord, NetworkStore};
use crate::uplink::Uplink;

/// The networks and containers of one daemon.
pub(crate) struct NetworkCore {
    options: NetworksConfig,
    store: NetworkStore,
    rtnl: Rtnl,
    firewall: Firewall,
    /// Opened when it is first needed.
    connections: Option<Conntrack>,
    networks: BTreeMap<String, ActiveNetwork>,
    containers: HashMap<String, AttachedContainer>,
    ports: PublishedPortTable,
    pool: SandboxPool,
    directory: Arc<DnsDirectory>,
    mesh: mesh::RoutingMeshState,
    guard: guard::GuardState,
    proxy_ports_owner: Option<proxy_ports::ProxyPortsOwner>,
    loopback: LoopbackRelays,
    /// This machine's private key for encrypted networks.
    key: PrivateKey,
    /// The encrypted connections to other machines, while there are encrypted networks.
    secure: Option<EncryptedTunnel>,
    /// IDs of restored encrypted networks for which the cluster has not named the other machines yet.
    untold: BTreeSet<String>,
    /// The reason why firewalld does not let the bridges' packets pass.
    distrusted: Option<String>,
    place: NetworkNamespaces,
    /// Outbound networking for the rootless namespace, until it is started.
    uplink: Option<Uplink>,
}

/// A network with its current state.
struct ActiveNetwork {
    network: Network,
    kind: NetworkBackend,
}

enum NetworkBackend {
    Bridge(Box<BridgeState>),
    /// Attached directly to an interface of the host.
    Direct(Box<direct::DirectNetwork>),
    Host,
    None,
    /// A template for other networks, to which nothing can be attached.
    Config,
    /// The network is recorded but could not be restored, for this reason.
    Unusable(String),
}

struct BridgeState {
    settings: BridgeSettings,
    rules: BridgeRules,
    /// The bridge's interface index.
    index: u32,
    /// Whether the host's firewall also filters bridged packets.
    filtered: bool,
    ipv4: Option<AddressAllocator>,
    ipv6: Option<AddressAllocator>,
    /// The tunnel to other machines, on networks that span them.
    tunnel: Option<OverlayTunnel>,
}

/// A container with networks.
struct AttachedContainer {
    record: ContainerNetworkRecord,
    live: Option<NamespaceResources>,
    /// The name server's sockets, until it starts.
    resolver: Option<ResolverSockets>,
}

/// The open resources in a container's namespace.
struct NamespaceResources {
    namespace: Arc<File>,
    rtnl: Rtnl,
    /// An interface pair that no network uses yet.
    spare: Option<VethPair>,
    /// Interface indexes by name, for the interfaces that this daemon created.
    links: HashMap<String, u32>,
    /// The name server, which stops when this is dropped.
    server: Option<DnsServer>,
    /// Distributes connections to virtual addresses among their members, once there are any.
    balancer: Option<VipBalancer>,
}

impl NetworkCore {
    /// Opens the sockets and directories; [`restore`](Self::restore) then finds existing networks and containers.
    pub(crate) fn open(
        mut options: NetworksConfig,
        directory: Arc<DnsDirectory>,
        place: NetworkNamespaces,
    ) -> Result<Self, Error> {
        check_instance(&options.instance)?;
        let store = NetworkStore::open(&options.data_root, &options.run_root)?;
        let open = |source: io::Error| Error::Netlink { action: "open a netlink socket".into(), source };
        if !options.pools.iter().any(|p| p.base.is_ipv6()) {
            options.pools.push(own_ipv6_pool(&options));
        }
        let mut rtnl = Rtnl::open().map_err(open)?;
        let mut firewall = Firewall::open(&FirewallNames::new(&options.instance)).map_err(open)?;
        let failed = |source| Error::Netlink {
            action: "set up outbound networking for the user's network namespace".into(),
            source,
        };
        let uplink = place.is_rootless().then(|| Uplink::open(&mut rtnl)).transpose().map_err(failed)?;
        if let Some(uplink) = &uplink {
            firewall.set_exit(uplink.exit);
        }
        let core = Self {
            store,
            rtnl,
            firewall,
            connections: None,
            networks: BTreeMap::new(),
            containers: HashMap::new(),
            ports: PublishedPortTable::new(options.ports, options.relays, place.clone()),
            pool: SandboxPool::start(options.ready_sandboxes).map_err(open)?,
            directory,
            mesh: mesh::RoutingMeshState::default(),
            guard: guard::GuardState::default(),
            proxy_ports_owner: None,
            loopback: LoopbackRelays::default(),
            key: PrivateKey::random(),
            secure: None,
            untold: BTreeSet::new(),
            distrusted: None,
            place,
            uplink,
            options,
        };
        Ok(core)
    }

    /// Returns the uplink that provides outbound networking for the rootless namespace. The caller must start it.
    pub(crate) fn take_uplink(&mut self) -> Option<Uplink> {
        self.uplink.take()
    }

    /// Returns the network with this name, ID or unambiguous ID prefix.
    fn find(&self, name_or_id: &str) -> Result<&ActiveNetwork, Error> {
        let by_name = || self.networks.values().find(|n| n.network.spec.name == name_or_id);
        if let Some(net) = self.networks.get(name_or_id).or_else(by_name) {
            return Ok(net);
        }
        let mut matches = self.networks.values().filter(|n| n.network.id.starts_with(name_or_id));
        match (matches.next(), matches.next()) {
            (Some(net), None) if !name_or_id.is_empty() => Ok(net),
            (Some(_), Some(_)) if !name_or_id.is_empty() => Err(Error::Ambiguous(name_or_id.to_owned())),
            _ => Err(Error::NotFound(name_or_id.to_owned())),
        }
    }

    pub(crate) fn inspect(&self, name_or_id: &str) -> Result<Network, Error> {
        self.find(name_or_id).map(|n| n.network.clone())
    }

    pub(crate) fn list(&self) -> Vec<Network> {
        let mut all: Vec<_> = self.networks.values().map(|n| n.network.clone()).collect();
        all.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        all
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &ContainerNetworkRecord> {
        self.containers.values().map(|c| &c.record)
    }

    pub(crate) fn record(&self, container: &str) -> Option<&ContainerNetworkRecord> {
        self.containers.get(container).map(|c| &c.record)
    }

    /// Returns a container's name, or its ID if it has no name here.
    fn name_of(&self, container: &str) -> String {
        let endpoints = self.containers.get(container).map(|c| c.record.endpoints.as_slice()).unwrap_or_default();
        let name = endpoints.iter().find_map(|e| e.request.names.first());
        name.map_or(container, |name| name.as_str()).to_owned()
    }

    /// Replaces the IDs of containers in an error with their names.
    fn with_names(&self, error: Error) -> Error {
        match error {
            Error::PortInUse { address, protocol, holder: ResourceHolder::Container(id) } => {
                Error::PortInUse { address, protocol, holder: ResourceHolder::Container(self.name_of(&id)) }
            }
            Error::AddressInUse { address, network, holder } => {
                // Not every holder is a container; others are shown unchanged.
                let holder = if self.containers.contains_key(&holder) {
                    ResourceHolder::Container(self.name_of(&holder)).to_string()
                } else {
                    holder
                };
                Error::AddressInUse { address, network, holder }
            }
            other => other,
        }
    }

    /// Saves a container's record.
    fn save(&self, container: &str) -> Result<(), Error> {
        self.containers.get(container).map_or(Ok(()), |c| self.store.save_record(&c.record))
    }
}

/// Returns a function that turns a refusal of the kernel into an error that names the action.
fn refused(action: impl Into<String>) -> impl FnOnce(NetlinkError) -> Error {
    let action = action.into();
    move |refusal| Error::Netlink { action, source: refusal.into() }
}

/// Like `refused`, but for a batch. Omits the position in the batch, which does not help users.
fn refused_batch(action: impl Into<String>) -> impl FnOnce((usize, NetlinkError)) -> Error {
    let refused = refused(action);
    move |(_, refusal)| refused(refusal)
}

/// Checks an instance's name. It becomes part of the default bridge's name, which the kernel limits to 15 characters.
fn check_instance(instance: &str) -> Result<(), Error> {
    if instance.len() <= 8 && instance.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') {
        Ok(())
    } else {
        Err(Error::Instance(instance.to_owned()))
    }
}

fn check_container_id(container: &str) -> Result<(), Error> {
    let fits = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-');
    if container.len() <= 128
        && container.bytes().all(fits)
        && container.starts_with(|c: char| c.is_ascii_alphanumeric())
    {
        Ok(())
    } else {
        Err(Error::ContainerId(container.to_owned()))
    }
}

fn own_ipv6_pool(options: &NetworksConfig) -> AddressPool {
    let machine = std::fs::read("/etc/machine-id").unwrap_or_default();
    let seed = [machine.as_slice(), options.instance.as_bytes()].concat();
    crate::ipam::unique_local_pool(&seed)
}
