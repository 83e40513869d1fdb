//! The public API for a daemon's networks.

mod routes;

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use hoist_proto::spec::{DataPath, NetworkSpec, PortSpec, PublishedPort, VirtualService};
use hoist_toolbox::blocking;
use tokio::task::{AbortHandle, JoinSet};

use crate::core::NetworkCore;
use crate::dns::DnsDirectory;
use crate::echo;
use crate::error::Error;
use crate::firewall::firewalld;
use crate::key::NodeKey;
use crate::model::{
    AttachRequest, AttachResult, ConnectRequest, DnsConfig, Endpoint, Network, NetworkConnections, Overlay,
    OverlayPeer, Sandbox,
};
use crate::namespaces::NetworkNamespaces;
use crate::netlink::{NetlinkWatcher, NotificationSockets};
use crate::options::NetworksConfig;
use crate::subnet::Subnet;
use crate::uplink::Uplink;

/// The networks of one daemon. Clones share them.
///
/// Changes run one at a time, each in a few system calls; queries only wait for the current change. All methods need a
/// tokio runtime, which also runs the containers' name servers.
#[derive(Clone)]
pub struct Networks {
    core: Arc<Mutex<NetworkCore>>,
    /// Serializes changes. They wait on this lock rather than on `core`, where each would block a thread: a thousand
    /// containers starting together would leave no threads for other work.
    turn: Arc<tokio::sync::Mutex<()>>,
    place: NetworkNamespaces,
    _keeper: Arc<BackgroundTaskGuard>,
}

/// How often the host's settings are checked if no notification arrives.
const HOST_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum time between two checks, because a starting firewall makes many changes at once.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long the connections to a lost peer get to finish. Its machine may still work, and a client that waits for an
/// answer would never notice the reset. A longer time would delay the clients of a machine that is really gone.
const LOST_PEER_DRAIN_PERIOD: Duration = Duration::from_secs(1);

/// How many networks are removed in one change. Containers can start between two changes.
const NETWORKS_PER_REMOVAL: usize = 100;

/// Stops the task that checks the host's settings, and rootless outbound networking, when the last clone is dropped.
struct BackgroundTaskGuard(AbortHandle, Option<JoinSet<()>>);

impl Drop for BackgroundTaskGuard {
    fn drop(&mut self) {
        self.0.abort();
        drop(self.1.take());
    }
}

/// Restores isolation, published ports and outgoing traffic after administrators or tools have replaced the host's
/// whole ruleset or disabled forwarding.
async fn keep(core: Weak<Mutex<NetworkCore>>, place: NetworkNamespaces, notes: Option<(NotificationSockets, String)>) {
    let mut watch = notes.and_then(|(notes, table)| {
        let watch = NetlinkWatcher::new(notes, table);
        watch
            .inspect_err(|error| tracing::warn!(%error, "cannot watch the host's firewall; falling back to polling"))
            .ok()
    });
    loop {
        let Some(kept) = core.upgrade() else { return };
        let place = place.clone();
        let look = move || {
            let core = || kept.lock().unwrap_or_else(PoisonError::into_inner);
            core().repair_host();
            let bridges = core().untrusted_bridges();
            if let Some(bridges) = bridges {
                let answer = firewalld::trust(&bridges);
                core().record_firewalld_result(answer);
            }
        };
        blocking(move || place.run(look)).await;
        tokio::time::sleep(MIN_CHECK_INTERVAL).await;
        let changed = async {
            match &watch {
                Some(watch) => watch.changed().await,
                None => std::future::pending().await,
            }
        };
        if let Ok(Err(error)) = tokio::time::timeout(HOST_CHECK_INTERVAL, changed).await {
            tracing::warn!(%error, "cannot watch the host's firewall; falling back to polling");
            watch = None;
        }
    }
}

impl Networks {
    /// Restores the state of an earlier daemon and creates any missing objects: predefined networks, bridges, rules,
    /// and the name servers of running containers.
    ///
    /// # Errors
    /// [`Error::State`], [`Error::Corrupt`] for its files, [`Error::Netlink`] from the kernel.
    #[hoist_toolbox::boxed]
    pub async fn open(options: NetworksConfig) -> Result<Self, Error> {
        let pin = options.namespace_pin();
        let place = blocking(move || match pin {
            Some(path) => {
                NetworkNamespaces::rootless(&path).map_err(|source| Error::Namespace { path, action: "create", source })
            }
            None => Ok(NetworkNamespaces::default()),
        })
        .await?;
        let here = place.clone();
        let open = move || {
            let directory = Arc::new(DnsDirectory::new(options.dns.clone()));
            let mut core = NetworkCore::open(options, directory, here)?;
            core.restore()?;
            // The sockets must be opened here, in the namespace of the networks.
            let notes = NotificationSockets::open().map(|notes| (notes, core.firewall_table()));
            Ok::<_, Error>((core, notes.ok()))
        };
        let there = place.clone();
        let (mut core, notes) = blocking(move || there.run(open)).await?;
        let failed = |source| Error::Netlink {
            action: "set up outbound networking for the rootless network namespace".into(),
            source,
        };
        let uplink = core.take_uplink().map(Uplink::start).transpose().map_err(failed)?;
        let core = Arc::new(Mutex::new(core));
        let keeper = tokio::spawn(keep(Arc::downgrade(&core), place.clone(), notes));
        Ok(Self {
            core,
            turn: Arc::default(),
            place,
            _keeper: Arc::new(BackgroundTaskGuard(keeper.abort_handle(), uplink)),
        })
    }

    /// Creates a network.
    ///
    /// # Errors
    /// Fails if the specification is invalid or cannot be met; nothing is left behind.
    #[hoist_toolbox::boxed]
    pub async fn create(&self, spec: NetworkSpec) -> Result<Network, Error> {
        self.with(move |core| core.create(spec)).await
    }

    /// Checks that [`create`](Self::create) would accept a definition once the networks with the `replaced` names are gone.
    ///
    /// # Errors
    /// Fails if the definition is invalid or cannot be met.
    #[hoist_toolbox::boxed]
    pub async fn check_replacement(&self, spec: NetworkSpec, replaced: Vec<String>) -> Result<(), Error> {
        self.with(move |core| core.check_replacement(spec, &replaced)).await
    }

    /// Returns the public key with which other machines encrypt their traffic to this one, see [`OverlayPeer::key`].
    /// The key stays the same until [`renew_node_key`](Self::renew_node_key) is called or the daemon exits.
    #[hoist_toolbox::boxed]
    pub async fn node_key(&self) -> NodeKey {
        self.ask(|core| core.node_key()).await
    }

    /// Replaces this machine's [`node_key`](Self::node_key) after it has left the machines that know the old one.
    ///
    /// # Errors
    /// Fails if the old key's tunnel cannot be removed; the key is still replaced.
    #[hoist_toolbox::boxed]
    pub async fn renew_node_key(&self) -> Result<(), Error> {
        self.with(NetworkCore::renew_node_key).await
    }

    /// Creates this machine's part of a network that spans machines. The cluster chooses subnets and gateways; on every
    /// machine, the gateways are that machine's own addresses on the network.
    ///
    /// # Errors
    /// The same errors as [`create`](Self::create).
    #[hoist_toolbox::boxed]
    pub async fn create_overlay(&self, spec: NetworkSpec, overlay: Overlay) -> Result<Network, Error> {
        self.with(move |core| core.create_overlay(spec, overlay)).await
    }

    /// Retries creating a network that could not be created when the daemon started. Returns true on success, and false
    /// if the network was already working.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the reason why it still cannot be created.
    #[hoist_toolbox::boxed]
    pub async fn retry_create(&self, network: &str) -> Result<bool, Error> {
        let network = network.to_owned();
        self.with(move |core| core.retry_restore(&network)).await
    }

    /// Creates the tunnels that start at another address again, with this one. They must have no peers or services.
    ///
    /// # Errors
    /// Fails if the kernel refuses.
    #[hoist_toolbox::boxed]
    pub async fn move_tunnels(&self, local: std::net::IpAddr) -> Result<(), Error> {
        self.with(move |core| core.move_tunnels(local)).await
    }

    /// Updates the containers on other machines: `come` are new or changed ones, `gone` the ids of removed ones. The
    /// cost depends on the size of the change, not on the number of containers.
    ///
    /// # Errors
    /// [`Error::Overlay`] when the network does not span machines.
    #[hoist_toolbox::boxed]
    pub async fn change_peers(&self, network: &str, come: Vec<OverlayPeer>, gone: Vec<String>) -> Result<(), Error> {
        self.update_peers(network, come, move |core, network, come| core.change_peers(network, come, &gone)).await
    }

    /// Replaces all containers on other machines; those not in `all` are removed.
    ///
    /// # Errors
    /// The same errors as [`change_peers`](Self::change_peers).
    #[hoist_toolbox::boxed]
    pub async fn replace_peers(&self, network: &str, all: Vec<OverlayPeer>) -> Result<(), Error> {
        self.update_peers(network, all, NetworkCore::replace_peers).await
    }

    /// Applies reported peers, and resets the connections to those that are lost after [`LOST_PEER_DRAIN_PERIOD`].
    async fn update_peers(
        &self,
        network: &str,
        reported: Vec<OverlayPeer>,
        apply: impl FnOnce(&mut NetworkCore, &str, Vec<OverlayPeer>) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let network = network.to_owned();
        let networks = self.clone();
        let runtime = tokio::runtime::Handle::current();

        // The reset is scheduled as part of the change, which continues even if the caller is dropped.
        self.with(move |core| {
            let lost = core.newly_lost(&network, &reported);
            let applied = apply(core, &network, reported);
            if let Some(lost) = lost {
                runtime.spawn(async move {
                    tokio::time::sleep(LOST_PEER_DRAIN_PERIOD).await;
                    networks.with(move |core| core.reset_connections_to(&lost)).await;
                });
            }
            applied
        })
        .await
    }

    /// Updates the services of a network that spans machines: `come` are new or changed ones, `gone` the ids of removed
    /// ones. New connections to a service's address go to its serving peers in turn; existing ones stay where they are.
    ///
    /// # Errors
    /// The same errors as [`change_peers`](Self::change_peers).
    #[hoist_toolbox::boxed]
    pub async fn change_services(
        &self,
        network: &str,
        come: Vec<VirtualService>,
        gone: Vec<String>,
    ) -> Result<(), Error> {
        let network = network.to_owned();
        self.with(move |core| core.change_services(&network, come, &gone)).await
    }

    /// Replaces all services; those not in `all` are removed.
    ///
    /// # Errors
    /// The same errors as [`change_peers`](Self::change_peers).
    #[hoist_toolbox::boxed]
    pub async fn replace_services(&self, network: &str, all: Vec<VirtualService>) -> Result<(), Error> {
        let network = network.to_owned();
        self.with(move |core| core.replace_services(&network, all)).await
    }

    /// Removes a network that no container uses.
    ///
    /// # Errors
    /// [`Error::InUse`] names the containers.
    #[hoist_toolbox::boxed]
    pub async fn remove(&self, name_or_id: &str) -> Result<Network, Error> {
        let name = name_or_id.to_owned();
        self.with(move |core| core.remove(&name)).await
    }

    /// Removes many networks much faster than [`remove`](Self::remove) would. Returns those that were removed; the
    /// others are in use or no longer exist.
    ///
    /// # Errors
    /// Fails if the kernel refuses to delete their bridges.
    #[hoist_toolbox::boxed]
    pub async fn remove_unused(&self, ids: &[String]) -> Result<Vec<Network>, Error> {
        let mut removed = Vec::new();
        for ids in ids.chunks(NETWORKS_PER_REMOVAL).map(<[String]>::to_vec) {
            removed.extend(self.with(move |core| core.remove_unused(&ids)).await?);
        }
        Ok(removed)
    }

    /// Returns a network by name, id or unambiguous prefix of an id.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::Ambiguous`].
    #[hoist_toolbox::boxed]
    pub async fn inspect(&self, name_or_id: &str) -> Result<Network, Error> {
        let name = name_or_id.to_owned();
        self.ask(move |core| core.inspect(&name)).await
    }

    /// Returns all networks, sorted by name.
    #[hoist_toolbox::boxed]
    pub async fn list(&self) -> Vec<Network> {
        self.ask(|core| core.list()).await
    }

    /// Returns the containers on a network.
    #[hoist_toolbox::boxed]
    pub async fn endpoints(&self, network_id: &str) -> Vec<Endpoint> {
        let id = network_id.to_owned();
        self.ask(move |core| {
            let all = core.records().flat_map(|r| &r.endpoints).filter(|e| e.network == id);
            let mut all: Vec<Endpoint> = all.cloned().collect();
            all.sort_by(|a, b| a.container.cmp(&b.container));
            all
        })
        .await
    }

    /// Returns the networks of a container, in the order of connection.
    #[hoist_toolbox::boxed]
    pub async fn endpoints_of(&self, container: &str) -> Vec<Endpoint> {
        let container = container.to_owned();
        self.ask(move |core| core.record(&container).map(|r| r.endpoints.clone()).unwrap_or_default()).await
    }

    /// Returns the connections of each of these containers. It is one call for a whole list, because each call may have
    /// to wait for network changes.
    #[hoist_toolbox::boxed]
    pub async fn connections(&self, containers: Vec<String>) -> Vec<NetworkConnections> {
        let of = |core: &NetworkCore, container: &str| {
            let record = core.record(container);
            NetworkConnections {
                endpoints: record.map(|record| record.endpoints.clone()).unwrap_or_default(),
                ports: record.map(|record| record.ports.clone()).unwrap_or_default(),
                sandbox: core.sandbox(container).ok().map(|sandbox| sandbox.path),
            }
        };
        self.ask(move |core| containers.iter().map(|container| of(core, container)).collect()).await
    }

    /// Sets up a container's sandbox, networks, ports and name service in one call; if a step fails, everything is
    /// undone. Leftovers of an earlier run of the container are released first.
    ///
    /// # Errors
    /// Returns the error of the step that failed.
    #[hoist_toolbox::boxed]
    pub async fn attach(&self, container: &str, request: AttachRequest) -> Result<AttachResult, Error> {
        let container = container.to_owned();
        self.with(move |core| core.attach(&container, request)).await
    }

    /// Returns the network namespace that a container got from [`attach`](Self::attach), so that others can share it.
    ///
    /// # Errors
    /// Fails with [`Error::NoSandbox`].
    #[hoist_toolbox::boxed]
    pub async fn sandbox(&self, container: &str) -> Result<Sandbox, Error> {
        let container = container.to_owned();
        self.ask(move |core| core.sandbox(&container)).await
    }

    /// Connects a container that has a sandbox to a network.
    ///
    /// # Errors
    /// Fails if the request is invalid or cannot be met; nothing is left behind.
    #[hoist_toolbox::boxed]
    pub async fn connect(&self, container: &str, request: ConnectRequest) -> Result<Endpoint, Error> {
        let container = container.to_owned();
        self.with(move |core| core.connect(&container, request)).await
    }

    /// Disconnects a container from a network. Another of its networks may take over the default route and the
    /// published ports.
    ///
    /// # Errors
    /// Fails with [`Error::NotConnected`].
    #[hoist_toolbox::boxed]
    pub async fn disconnect(&self, container: &str, network: &str) -> Result<(), Error> {
        let (container, network) = (container.to_owned(), network.to_owned());
        self.with(move |core| core.disconnect(&container, &network)).await
    }

    /// Publishes either all of the ports or none of them.
    ///
    /// # Errors
    /// [`Error::PortInUse`] names the holder.
    #[hoist_toolbox::boxed]
    pub async fn publish(&self, container: &str, ports: Vec<PortSpec>) -> Result<Vec<PublishedPort>, Error> {
        let container = container.to_owned();
        self.with(move |core| core.publish(&container, &ports)).await
    }

    /// Publishes the ports of a container that was attached without them, as [`Self::attach`] would have.
    ///
    /// # Errors
    /// [`Error::PortInUse`] names the holder.
    #[hoist_toolbox::boxed]
    pub async fn request_ports(&self, container: &str, ports: Vec<PortSpec>) -> Result<(), Error> {
        let container = container.to_owned();
        self.with(move |core| core.request_ports(&container, ports)).await
    }

    /// Releases all of a container's network resources: ports, names, addresses and namespace. Succeeds if it has none.
    ///
    /// # Errors
    /// Returns the first error; the remaining resources are still released.
    #[hoist_toolbox::boxed]
    pub async fn release(&self, container: &str) -> Result<(), Error> {
        let container = container.to_owned();
        self.with(move |core| core.release(&container)).await
    }

    /// Sets whether the container is healthy. DNS omits an unhealthy container as long as a healthy one has the same
    /// name.
    ///
    /// # Errors
    /// [`Error::State`] if the change could not be saved.
    #[hoist_toolbox::boxed]
    pub async fn set_healthy(&self, container: &str, healthy: bool) -> Result<(), Error> {
        let container = container.to_owned();
        self.with(move |core| core.set_healthy(&container, healthy)).await
    }

    /// Updates the name service after a container was renamed: answers `new` instead of `old`.
    ///
    /// # Errors
    /// [`Error::State`] if the change could not be saved.
    #[hoist_toolbox::boxed]
    pub async fn rename(&self, container: &str, old: &str, new: &str) -> Result<(), Error> {
        let (container, old, new) = (container.to_owned(), old.to_owned(), new.to_owned());
        self.with(move |core| core.rename(&container, &old, &new)).await
    }

    /// Changes the settings of a container's name server.
    ///
    /// # Errors
    /// Fails with [`Error::NoSandbox`].
    #[hoist_toolbox::boxed]
    pub async fn set_resolver(&self, container: &str, dns: DnsConfig) -> Result<(), Error> {
        let container = container.to_owned();
        self.with(move |core| core.set_resolver(&container, dns)).await
    }

    /// Releases everything that belongs to containers not in `live`, and removes leftovers without an owner. Call it
    /// once after [`open`](Self::open).
    ///
    /// # Errors
    /// Returns the first error; the remaining resources are still released.
    #[hoist_toolbox::boxed]
    pub async fn reconcile(&self, live: &[String]) -> Result<(), Error> {
        let live = live.to_vec();
        self.with(move |core| core.reconcile(&live)).await
    }

    /// Returns warnings for the user, for example if the host's firewall drops forwarded packets.
    #[hoist_toolbox::boxed]
    pub async fn warnings(&self) -> Vec<String> {
        self.with(NetworkCore::warnings).await
    }

    /// Returns whether an encrypted network is in use without the kernel's WireGuard.
    #[hoist_toolbox::boxed]
    pub async fn encrypts_in_user_space(&self) -> bool {
        self.with(|core| core.encrypts_in_user_space()).await
    }

    /// Tests the tunnels to other machines; in a large cluster, to a part of them.
    #[hoist_toolbox::boxed]
    pub async fn test_data_paths(&self) -> Vec<DataPath> {
        const MAX_TESTED_MACHINES: usize = 64;
        let machines = self.with(NetworkCore::echo_targets).await.into_iter().take(MAX_TESTED_MACHINES);
        let test = |((to, port), targets)| async move {
            Some(DataPath { to, port, state: echo::test_tunnel(targets).await? })
        };
        let mut paths: Vec<_> =
            machines.map(test).collect::<tokio::task::JoinSet<_>>().join_all().await.into_iter().flatten().collect();
        paths.sort_by_key(|path| path.to);
        paths
    }

    /// Returns the destinations of the machine's routes, without the default route and those of Hoist's networks, and
    /// the addresses of its name servers.
    ///
    /// # Errors
    /// Fails if the routes cannot be read from the kernel.
    #[hoist_toolbox::boxed]
    pub async fn host_routes(&self) -> Result<Vec<Subnet>, Error> {
        let taken = self.with(|core| core.used_subnets("")).await?;
        Ok(taken.routes.into_iter().map(|route| route.destination).chain(taken.name_servers).collect())
    }

    /// Runs a change on the core, after those that were requested earlier.
    async fn with<T: Send + 'static>(&self, f: impl FnOnce(&mut NetworkCore) -> T + Send + 'static) -> T {
        let turn = self.turn.clone().lock_owned().await;
        // A change continues even if the caller is dropped, so it must hold the lock until it finishes.
        self.run(move |core| {
            let _turn = turn;
            f(core)
        })
        .await
    }

    /// Runs a query on the core, without waiting for changes that have not begun.
    async fn ask<T: Send + 'static>(&self, f: impl FnOnce(&NetworkCore) -> T + Send + 'static) -> T {
        self.run(move |core| f(core)).await
    }

    /// Runs `f` on the core in a thread that may block.
    async fn run<T: Send + 'static>(&self, f: impl FnOnce(&mut NetworkCore) -> T + Send + 'static) -> T {
        let (core, place) = (self.core.clone(), self.place.clone());
        // Ignore poisoning: an earlier call has reported its panic, and every call leaves the core usable.
        let call = move || f(&mut core.lock().unwrap_or_else(PoisonError::into_inner));
        blocking(move || place.run(call)).await
    }
}
