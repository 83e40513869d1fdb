//! The routing mesh: its network, the nodes' own addresses on it, and which service holds which port.

use std::collections::BTreeMap;

use hoist_proto::{
    id::{NetworkId, NodeId, ServiceId},
    protocol::Protocol as Version,
    spec::{
        ClusterNetwork, EndpointMode, MeshPort, MeshPorts, NetworkMode, NetworkSpec, Node, OVERLAY_DRIVER, Protocol,
        RecordMeta, Service, ServiceLifecycle, ServiceSpec,
    },
};
use hoist_store::{StoreError, Tables, Tx};

use super::is_cluster;

/// Docker's name for the mesh's network.
pub(crate) const INGRESS_NETWORK_NAME: &str = "ingress";
/// Why a published port waits in a cluster whose mesh network was removed.
pub(crate) const MISSING_INGRESS_MESSAGE: &str =
    "waits for a network for published ports: create one with hoist network create -d overlay --ingress ingress";
/// The range that a published port is taken from when the service names none; the same as in Docker's cluster.
const DYNAMIC_PORT_RANGE: std::ops::RangeInclusive<u16> = 30_000..=32_767;

/// Returns the mesh's network, if there is one.
pub(crate) fn network(tables: &Tables) -> Option<&std::sync::Arc<ClusterNetwork>> {
    let usual =
        tables.networks().named(INGRESS_NETWORK_NAME).filter(|network| network.spec.ingress && !network.removing);
    // A network that a user created may have any name.
    let by_hand = tables.cluster().is_some_and(|cluster| cluster.mesh_by_hand);
    usual.or_else(|| tables.networks().iter().find(|network| by_hand && network.spec.ingress && !network.removing))
}

/// Whether a service need not wait for the mesh: it publishes no ports, and the mesh's network is created by hand,
/// perhaps never.
pub(crate) fn is_left_out(tables: &Tables, spec: Option<&ServiceSpec>) -> bool {
    tables.cluster().is_some_and(|cluster| cluster.mesh_by_hand) && spec.is_none_or(|spec| !needs_mesh(spec))
}

/// Whether a service publishes ports in a cluster whose mesh network was removed by hand.
pub(crate) fn is_missed_by(tables: &Tables, spec: &ServiceSpec) -> bool {
    tables.cluster().is_some_and(|cluster| cluster.mesh_by_hand) && network(tables).is_none() && needs_mesh(spec)
}

/// Creates the mesh's network in a cluster that has none.
pub(crate) fn ensure(tx: &mut Tx<'_>) -> Result<(), StoreError> {
    let Some(cluster) = tx.cluster().filter(|cluster| cluster.pki.is_some() && !cluster.mesh_by_hand) else {
        return Ok(());
    };
    if tx.networks().named(INGRESS_NETWORK_NAME).is_some() {
        return Ok(());
    }
    // Earlier protocol versions support only IPv4 on the mesh.
    let enable_ipv6 = cluster.protocol >= Version::CUSTOM_INGRESS_NETWORK;
    tx.put(ClusterNetwork {
        id: NetworkId::random(),
        meta: RecordMeta::default(),
        spec: NetworkSpec {
            name: INGRESS_NETWORK_NAME.into(),
            driver: OVERLAY_DRIVER.into(),
            ingress: true,
            enable_ipv6,
            ..NetworkSpec::default()
        },
        project: None,
        key: None,
        external: false,
        removing: false,
        allocation: None,
        replaced: None,
    })
}

/// Removes the nodes' addresses on the mesh's network, so that they get new ones on the next one.
pub(crate) fn clear_node_addresses(tx: &mut Tx<'_>) -> Result<(), StoreError> {
    let with: Vec<NodeId> =
        tx.nodes().iter().filter(|node| !node.mesh_addresses().is_empty()).map(|node| node.id.clone()).collect();
    for id in with {
        tx.modify::<Node>(&id, |node| (node.mesh_address, node.mesh_address6) = (None, None))?;
    }
    Ok(())
}

/// Whether a service publishes ports on every node, or has routes: the proxies reach its tasks through the mesh.
fn needs_mesh(spec: &ServiceSpec) -> bool {
    let is_routed = spec.task.route_port.is_some()
        && spec.task.container.network_mode == NetworkMode::Networks
        && spec.lifecycle != ServiceLifecycle::Removed;
    is_routed || !wanted(spec).is_empty()
}

/// Returns the ports that a definition publishes on every node; the published port is `None` if it is unspecified.
pub(super) fn wanted(spec: &ServiceSpec) -> Vec<(Protocol, Option<u16>, u16)> {
    let container = &spec.task.container;
    let meshed = container.network_mode == NetworkMode::Networks
        && spec.endpoint_mode == EndpointMode::Vip
        && !spec.mode.is_job()
        && spec.lifecycle != ServiceLifecycle::Removed;
    let ports = container.ports.iter().filter(|port| meshed && port.is_meshed());
    let mut all = Vec::new();
    for port in ports {
        let (first, last) = port.container_port;
        for (offset, target) in (first..=last).enumerate() {
            let published = port.host_port.and_then(|(from, to)| {
                let published = usize::from(from) + offset;
                // A range for a single container port: use the first port of the range.
                u16::try_from(published).ok().filter(|published| *published <= to)
            });
            all.push((port.protocol, published, target));
        }
    }
    all
}

/// Returns which service holds which port of the mesh, leaving out the service `but`.
fn taken(tables: &Tables, but: &ServiceId) -> BTreeMap<(Protocol, u16), String> {
    let mut all = BTreeMap::new();
    for service in tables.services().iter().filter(|service| service.id != *but) {
        let given = service.mesh.iter().flat_map(|mesh| &mesh.ports);
        all.extend(given.map(|port| ((port.protocol, port.published), service.spec.name.clone())));
        // Requested, but not allocated yet.
        for (protocol, published, _) in wanted(&service.spec) {
            if let Some(published) = published {
                all.entry((protocol, published)).or_insert_with(|| service.spec.name.clone());
            }
        }
    }
    all
}

/// Checks whether a definition's ports are free.
///
/// # Errors
/// The error is for users, and names the port and the service that holds it.
pub(crate) fn check(tables: &Tables, id: &ServiceId, spec: &ServiceSpec) -> Result<(), String> {
    if !is_cluster(tables) {
        return Ok(());
    }
    let wanted = wanted(spec);
    if wanted.is_empty() {
        return Ok(());
    }
    let taken = taken(tables, id);
    for (protocol, published, _) in wanted {
        if let Some(other) = published.and_then(|published| taken.get(&(protocol, published))) {
            let port = published.unwrap_or_default();
            return Err(format!("port {port}/{protocol} is already in use by service {other} as an ingress port"));
        }
    }
    Ok(())
}

fn is_proxy_port(tables: &Tables, port: u16) -> bool {
    tables.nodes().iter().filter_map(|node| node.description.proxy).any(|proxy| proxy.collides_with(None, port))
}

/// Returns the ports that a service is to have on the mesh; a port that was chosen for it earlier stays the same.
pub(crate) fn ports(tables: &Tables, service: &Service) -> Option<MeshPorts> {
    let wanted = wanted(&service.spec);
    let network = network(tables)?;
    if !needs_mesh(&service.spec) || !is_cluster(tables) {
        return None;
    }
    let mut taken = taken(tables, &service.id);
    let before = service.mesh.as_ref().map(|mesh| mesh.ports.as_slice()).unwrap_or_default();
    let mut ports: Vec<MeshPort> = Vec::new();
    for (protocol, published, target) in wanted {
        let published = published.or_else(|| {
            let kept = before.iter().find(|port| {
                (port.protocol, port.target) == (protocol, target)
                    && DYNAMIC_PORT_RANGE.contains(&port.published)
                    && !taken.contains_key(&(protocol, port.published))
            });
            let free = || {
                DYNAMIC_PORT_RANGE
                    .clone()
                    .find(|port| !taken.contains_key(&(protocol, *port)) && !is_proxy_port(tables, *port))
            };
            kept.map(|port| port.published).or_else(free)
        });
        let Some(published) = published.filter(|published| !taken.contains_key(&(protocol, *published))) else {
            tracing::warn!(service = service.spec.name, target, "no free port to publish for the service");
            continue;
        };
        taken.insert((protocol, published), service.spec.name.clone());
        ports.push(MeshPort { protocol, published, target });
    }
    Some(MeshPorts { network: network.id.clone(), ports })
}
