//! The names of containers on each network.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use serde::{Deserialize, Serialize};

use super::pending::PendingNames;
use crate::model::{Endpoint, OverlayPeer};
use crate::options::DnsOptions;

/// The names of all containers of a daemon.
#[derive(Debug)]
pub(crate) struct DnsDirectory {
    pub(super) options: DnsOptions,
    pub(crate) pending: PendingNames,
    state: RwLock<DnsRecords>,
    rotation: AtomicUsize,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct DnsRecords {
    /// The DNS zones, by network ID.
    zones: HashMap<String, NetworkZone>,
    /// The networks of each container, by their ids.
    places: HashMap<String, Vec<String>>,
    unhealthy: HashSet<String>,
    /// For each container, its own names for others: the network, the alias, and the other container's name.
    links: HashMap<String, Vec<LinkAlias>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct LinkAlias {
    network: String,
    /// The alias in lower case, like `name`.
    alias: String,
    name: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct NetworkZone {
    network_name: String,
    /// The owners of each name; names are in lower case.
    names: HashMap<String, Vec<NameOwner>>,
    /// The first name of each address's owner.
    addresses: HashMap<IpAddr, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct NameOwner {
    container: String,
    addresses: Vec<IpAddr>,
}

/// The result of a lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DnsLookup {
    /// No container here has the name.
    Unknown,
    /// The name exists, but there may be no address of the requested family.
    Known(Vec<IpAddr>),
}

/// A change of the names of a service, or of a container on another machine.
#[derive(Debug)]
pub(crate) enum NameChange {
    Add(OverlayPeer),
    Remove(OverlayPeer),
}

impl DnsRecords {
    fn add_peer(&mut self, network: &str, network_name: &str, peer: &OverlayPeer) {
        let zone = self.zones.entry(network.to_owned()).or_default();
        network_name.clone_into(&mut zone.network_name);

        let entry = NameOwner { container: peer.id.clone(), addresses: peer.addresses.clone() };
        for name in &peer.names {
            zone.names.entry(name.to_ascii_lowercase()).or_default().push(entry.clone());
        }
        if let Some(first) = peer.names.first() {
            zone.addresses.extend(peer.addresses.iter().map(|a| (*a, first.clone())));
        }

        self.set_healthy(&peer.id, peer.serving);
    }

    fn remove_peer(&mut self, network: &str, peer: &OverlayPeer) {
        self.unhealthy.remove(&peer.id);

        let Some(zone) = self.zones.get_mut(network) else { return };
        zone.remove_names(&peer.names, &peer.id);
        for address in &peer.addresses {
            zone.addresses.remove(address);
        }
    }

    fn set_healthy(&mut self, container: &str, healthy: bool) {
        if healthy {
            self.unhealthy.remove(container);
        } else {
            self.unhealthy.insert(container.to_owned());
        }
    }
}

impl NetworkZone {
    fn remove_names(&mut self, names: &[String], container: &str) {
        for name in names {
            let name = name.to_ascii_lowercase();
            if let Some(entries) = self.names.get_mut(&name) {
                entries.retain(|e| e.container != container);
                if entries.is_empty() {
                    self.names.remove(&name);
                }
            }
        }
    }
}

impl DnsDirectory {
    pub(crate) fn new(options: DnsOptions) -> Self {
        Self::with(options, DnsRecords::default())
    }

    /// Creates a directory with the names of another one.
    pub(super) fn with(options: DnsOptions, state: DnsRecords) -> Self {
        Self { options, pending: PendingNames::default(), state: RwLock::new(state), rotation: AtomicUsize::new(0) }
    }

    pub(super) fn copy(&self) -> DnsRecords {
        self.read().clone()
    }

    /// Adds a container to a network.
    pub(crate) fn join(&self, endpoint: &Endpoint) {
        let mut state = self.write();
        if endpoint.mesh_role().is_some() {
            // Its names there, and those of others, would lead to addresses that cannot be reached.
            state.places.entry(endpoint.container.clone()).or_default();
            return;
        }

        let zone = state.zones.entry(endpoint.network.clone()).or_default();
        zone.network_name.clone_from(&endpoint.network_name);
        let v4 = endpoint.ipv4.map(|(a, _)| IpAddr::V4(a));
        let v6 = endpoint.ipv6.map(|(a, _)| IpAddr::V6(a));
        let addresses: Vec<IpAddr> = v4.into_iter().chain(v6).collect();
        let entry = NameOwner { container: endpoint.container.clone(), addresses };
        for name in &endpoint.names {
            zone.names.entry(name.to_ascii_lowercase()).or_default().push(entry.clone());
        }
        if let Some(first) = endpoint.names.first() {
            zone.addresses.extend(entry.addresses.iter().map(|a| (*a, first.clone())));
        }
        let links = endpoint.request.links.iter().map(|(alias, name)| LinkAlias {
            network: endpoint.network.clone(),
            alias: alias.to_ascii_lowercase(),
            name: name.to_ascii_lowercase(),
        });
        if !endpoint.request.links.is_empty() {
            state.links.entry(endpoint.container.clone()).or_default().extend(links);
        }
        state.places.entry(endpoint.container.clone()).or_default().push(endpoint.network.clone());
    }

    /// Removes a container from a network.
    pub(crate) fn leave(&self, endpoint: &Endpoint) {
        let mut state = self.write();
        let DnsRecords { zones, places, unhealthy, links } = &mut *state;
        if let Some(zone) = zones.get_mut(&endpoint.network) {
            zone.remove_names(&endpoint.names, &endpoint.container);
            if let Some((a, _)) = endpoint.ipv4 {
                zone.addresses.remove(&IpAddr::V4(a));
            }
            if let Some((a, _)) = endpoint.ipv6 {
                zone.addresses.remove(&IpAddr::V6(a));
            }
            if zone.names.is_empty() && zone.addresses.is_empty() {
                zones.remove(&endpoint.network);
            }
        }
        if let Some(own) = links.get_mut(&endpoint.container) {
            own.retain(|link| link.network != endpoint.network);
            if own.is_empty() {
                links.remove(&endpoint.container);
            }
        }
        if let Some(place) = places.get_mut(&endpoint.container) {
            place.retain(|n| *n != endpoint.network);
            if place.is_empty() {
                places.remove(&endpoint.container);
                unhealthy.remove(&endpoint.container);
            }
        }
    }

    /// Changes the names that the cluster reports for a network. Queries see all of the changes or none, so a name that
    /// is removed and added again never stops resolving.
    pub(crate) fn change_peers(&self, network: &str, network_name: &str, changes: &[NameChange]) {
        let mut state = self.write();
        for change in changes {
            match change {
                NameChange::Add(peer) => state.add_peer(network, network_name, peer),
                NameChange::Remove(peer) => state.remove_peer(network, peer),
            }
        }
    }

    /// Removes a network with all its members on other machines.
    pub(crate) fn forget_network(&self, network: &str) {
        self.write().zones.remove(network);
        self.pending.arrived(network);
    }

    /// Waits until the directory has all names that a container may see, which it lacks only while the daemon starts.
    pub(super) async fn wait_until_complete(&self, container: &str) {
        let networks = self.read().places.get(container).cloned().unwrap_or_default();
        self.pending.wait_for(&networks).await;
    }

    pub(crate) fn set_healthy(&self, container: &str, healthy: bool) {
        self.write().set_healthy(container, healthy);
    }

    /// Returns the addresses of a name (`name` or `name.network`, without a final dot) as `container` may see them:
    /// those of healthy owners if there are any, beginning with a different one each time.
    pub(crate) fn lookup(&self, container: &str, name: &str, v6: bool) -> DnsLookup {
        let name = name.to_ascii_lowercase();
        let state = self.read();
        let zones = || state.places.get(container).into_iter().flatten().filter_map(|id| state.zones.get(id));
        // A container's own alias takes precedence over names that are visible to all.
        let links = state.links.get(container).into_iter().flatten().filter(|link| link.alias == name);
        let linked = links.filter_map(|link| state.zones.get(&link.network)?.names.get(&link.name));
        let mut entries: Vec<&NameOwner> = linked.flatten().collect();
        if entries.is_empty() {
            // One network answers, as in Docker: on another, the name may be that of a different project's service.
            let known = zones().filter_map(|zone| Some((&zone.network_name, zone.names.get(&name)?)));
            let has_family = |owner: &NameOwner| owner.addresses.iter().any(|address| address.is_ipv6() == v6);
            let first = known.min_by_key(|(network, owners)| (!owners.iter().any(has_family), *network));
            entries = first.into_iter().flat_map(|(_, owners)| owners).collect();
        }
        if entries.is_empty() {
            let qualified = |z: &NetworkZone| {
                let (host, network) = (name.len().checked_sub(z.network_name.len() + 1)?, &z.network_name);
                let (host, rest) = (name.get(..host)?, name.get(host..)?);
                (rest.starts_with('.') && rest[1..].eq_ignore_ascii_case(network)).then(|| host.to_owned())
            };
            entries = zones().filter_map(|z| z.names.get(&qualified(z)?)).flatten().collect();
        }
        if entries.is_empty() {
            return DnsLookup::Unknown;
        }
        if entries.iter().any(|e| !state.unhealthy.contains(&e.container)) {
            entries.retain(|e| !state.unhealthy.contains(&e.container));
        }
        let mut addresses: Vec<IpAddr> = Vec::new();
        for address in entries.iter().flat_map(|e| &e.addresses).filter(|a| a.is_ipv6() == v6) {
            if !addresses.contains(address) {
                addresses.push(*address);
            }
        }
        if addresses.len() > 1 {
            let by = self.rotation.fetch_add(1, Ordering::Relaxed) % addresses.len();
            addresses.rotate_left(by);
        }
        DnsLookup::Known(addresses)
    }

    /// Returns the name of an address's owner, followed by the network's name, if `container` may see it.
    pub(crate) fn reverse(&self, container: &str, address: IpAddr) -> Option<String> {
        let state = self.read();
        let zones = state.places.get(container)?.iter().filter_map(|id| state.zones.get(id));
        zones.filter_map(|z| Some(format!("{}.{}", z.addresses.get(&address)?, z.network_name))).next()
    }

    // Ignore poisoning: no code that holds these locks can panic in the middle of a change.
    fn read(&self) -> RwLockReadGuard<'_, DnsRecords> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, DnsRecords> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ConnectRequest;

    fn endpoint(container: &str, network: &str, names: &[&str], ipv4: &str) -> Endpoint {
        Endpoint {
            id: "e".into(),
            container: container.into(),
            network: network.into(),
            network_name: format!("{network}-name"),
            host_interface: None,
            interface: Some("eth0".into()),
            mac: None,
            ipv4: Some((ipv4.parse().unwrap(), 24)),
            ipv6: None,
            gateway4: None,
            gateway6: None,
            names: names.iter().map(|n| (*n).to_owned()).collect(),
            request: ConnectRequest::default(),
        }
    }

    fn directory() -> DnsDirectory {
        let directory = DnsDirectory::new(DnsOptions::default());
        directory.join(&endpoint("c1", "front", &["p-web-1", "web"], "10.0.0.2"));
        directory.join(&endpoint("c2", "front", &["p-web-2", "web"], "10.0.0.3"));
        directory.join(&endpoint("c2", "back", &["p-web-2"], "10.0.1.3"));
        directory.join(&endpoint("c3", "back", &["DB"], "10.0.1.4"));
        directory
    }

    fn names(directory: &DnsDirectory, asker: &str, name: &str) -> String {
        match directory.lookup(asker, name, false) {
            DnsLookup::Unknown => "unknown".into(),
            DnsLookup::Known(mut addresses) => {
                addresses.sort();
                addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ")
            }
        }
    }

    #[test]
    fn name_on_several_networks_resolves_on_the_first() {
        let d = directory();
        d.join(&endpoint("c4", "front", &["db"], "10.0.0.4"));
        assert_eq!(names(&d, "c2", "db"), "10.0.1.4");
        assert_eq!(names(&d, "c2", "db.front-name"), "10.0.0.4");
    }

    #[test]
    fn names_resolve_only_on_shared_networks() {
        let d = directory();
        assert_eq!(names(&d, "c1", "p-web-2"), "10.0.0.3");
        assert_eq!(names(&d, "c1", "db"), "unknown");
        assert_eq!(names(&d, "c2", "Db"), "10.0.1.4");
        assert_eq!(names(&d, "c3", "p-web-2"), "10.0.1.3");
        assert_eq!(names(&d, "c2", "p-web-2.back-name"), "10.0.1.3");
        assert_eq!(names(&d, "c2", "web.back-name"), "unknown");
        assert_eq!(names(&d, "nobody", "web"), "unknown");
        assert_eq!(d.reverse("c1", "10.0.0.3".parse().unwrap()).unwrap(), "p-web-2.front-name");
        assert_eq!(d.reverse("c1", "10.0.1.4".parse().unwrap()), None);
    }

    #[test]
    fn link_alias_resolves_only_for_its_container() {
        let d = directory();
        let mut asker = endpoint("c4", "back", &["asker"], "10.0.1.5");
        asker.request.links = [("Database".to_owned(), "db".to_owned()), ("late".into(), "later".into())].into();
        d.join(&asker);
        assert_eq!(names(&d, "c4", "database"), "10.0.1.4");
        assert_eq!(names(&d, "c2", "database"), "unknown");
        assert_eq!(names(&d, "c4", "late"), "unknown");
        d.join(&endpoint("c5", "back", &["later"], "10.0.1.6"));
        assert_eq!(names(&d, "c4", "late"), "10.0.1.6");
        d.leave(&asker);
        assert_eq!(names(&d, "c4", "database"), "unknown");
    }

    #[test]
    fn shared_name_rotates_and_skips_unhealthy_containers() {
        let d = directory();
        let first = |_| match d.lookup("c1", "web", false) {
            DnsLookup::Known(addresses) => addresses[0].to_string(),
            DnsLookup::Unknown => unreachable!(),
        };
        let firsts: HashSet<_> = (0..4).map(first).collect();
        assert_eq!(firsts.len(), 2);
        d.set_healthy("c2", false);
        assert_eq!(names(&d, "c1", "web"), "10.0.0.2");
        d.set_healthy("c1", false);
        assert_eq!(names(&d, "c1", "web"), "10.0.0.2 10.0.0.3");
        assert_eq!(d.lookup("c1", "web", true), DnsLookup::Known(Vec::new()));
    }

    #[test]
    fn disconnect_removes_dns_records() {
        let d = directory();
        d.leave(&endpoint("c2", "front", &["p-web-2", "web"], "10.0.0.3"));
        assert_eq!(names(&d, "c1", "web"), "10.0.0.2");
        assert_eq!(names(&d, "c1", "p-web-2"), "unknown");
        assert_eq!(names(&d, "c2", "web"), "unknown");
        assert_eq!(names(&d, "c2", "db"), "10.0.1.4");
    }
}
