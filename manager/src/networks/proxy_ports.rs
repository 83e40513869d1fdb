//! While there are routes, the ports of the nodes' proxies cannot be published.

use std::{collections::BTreeMap, net::IpAddr};

use hoist_proto::spec::{
    Constraint, NetworkMode, Node, PortSpec, Protocol, ServiceLifecycle, ServiceMode, ServiceSpec,
};
use hoist_store::Tables;

use super::{is_cluster, mesh};

#[derive(Debug, thiserror::Error)]
#[error(
    "service {publisher} publishes port {port}, which the proxy of node {node} needs for the route of service {routed}; \
     publish another port, give {publisher} a route instead, or move the proxy with the key \"routes\" of daemon.json"
)]
pub(crate) struct ProxyPortConflict {
    publisher: String,
    port: u16,
    node: String,
    routed: String,
}

/// Checks definitions that are about to be written. A conflict that is stored already does not keep its services from
/// being changed; each node leaves the port with the one that has it.
pub(crate) fn check(tables: &Tables, specs: &[&ServiceSpec]) -> Result<(), ProxyPortConflict> {
    if specs.iter().all(|spec| !is_routed(spec) && spec.task.container.ports.is_empty()) {
        return Ok(());
    }

    let stored = || tables.services().iter().map(|service| &service.spec);
    let future: BTreeMap<_, _> = stored().chain(specs.iter().copied()).map(|spec| (&spec.name, spec)).collect();
    let Some(routed) = future.values().find(|spec| is_routed(spec)) else { return Ok(()) };

    let had_routes = stored().any(is_routed);
    let suspects = if had_routes { specs.to_vec() } else { future.values().copied().collect() };
    for spec in suspects.into_iter().filter(|spec| holds_ports(tables, spec)) {
        let before = tables.services().named(&spec.name).filter(|there| had_routes && holds_ports(tables, &there.spec));
        let known = before.map(|there| collisions(tables, &there.spec)).unwrap_or_default();

        if let Some((port, node)) = collisions(tables, spec).into_iter().find(|(port, _)| !known.contains_key(port)) {
            return Err(ProxyPortConflict {
                publisher: spec.name.clone(),
                port,
                node: node.description.hostname.clone(),
                routed: routed.name.clone(),
            });
        }
    }
    Ok(())
}

fn is_routed(spec: &ServiceSpec) -> bool {
    spec.task.route_port.is_some() && spec.lifecycle != ServiceLifecycle::Removed
}

/// In a cluster, the routing mesh holds ports even without a container.
fn holds_ports(tables: &Tables, spec: &ServiceSpec) -> bool {
    let runs = spec.lifecycle == ServiceLifecycle::Running && spec.mode != ServiceMode::Replicated { replicas: 0 };
    spec.task.container.network_mode == NetworkMode::Networks
        && spec.lifecycle != ServiceLifecycle::Removed
        && (runs || is_cluster(tables))
}

/// Returns the ports of a service that a proxy needs, each with one such node.
fn collisions<'a>(tables: &'a Tables, spec: &ServiceSpec) -> BTreeMap<u16, &'a Node> {
    let meshed =
        mesh::wanted(spec).into_iter().filter(|(protocol, ..)| *protocol == Protocol::Tcp && is_cluster(tables));
    let everywhere: Vec<_> = meshed.filter_map(|(_, published, _)| Some((None, published?))).collect();
    let beside_tasks: Vec<_> = spec.task.container.ports.iter().flat_map(fixed_tcp_ports).collect();
    let constraints: Vec<Constraint> =
        spec.task.placement.constraints.iter().filter_map(|text| text.parse().ok()).collect();

    let mut found = BTreeMap::new();
    for node in tables.nodes().iter() {
        let Some(proxy) = node.description.proxy else { continue };
        let may_run = !is_cluster(tables) || constraints.iter().all(|constraint| constraint.met_by(node));

        let published = everywhere.iter().chain(beside_tasks.iter().filter(|_| may_run));
        let colliding = published.filter(|(address, port)| proxy.collides_with(*address, *port));
        found.extend(colliding.map(|(_, port)| (*port, &**node)));
    }
    found
}

/// A range for a single port of the container is not fixed: the node takes a free one.
fn fixed_tcp_ports(port: &PortSpec) -> impl Iterator<Item = (Option<IpAddr>, u16)> {
    let is_single = |(first, last): (u16, u16)| first == last;
    let range = port.host_port.filter(|range| is_single(*range) || !is_single(port.container_port));
    let range = range.filter(|_| port.protocol == Protocol::Tcp);
    range.into_iter().flat_map(|(first, last)| first..=last).map(|number| (port.host_ip, number))
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::{ProxyPorts, UpOptions};

    use super::*;
    use crate::testing::TestControlPlane;

    const ROUTED_SERVICE: &str = "web: {image: web, x-hoist-route: 'shop.test:80'}";

    async fn cluster() -> TestControlPlane {
        let world = TestControlPlane::new(1).await;
        world.become_swarm().await;
        world
    }

    async fn report_ports(world: &TestControlPlane) {
        let proxy = Some(ProxyPorts { address: "192.0.2.1".parse().ok(), http: 8080, https: 8443 });
        let id = world.store.view(|tables| tables.nodes().iter().next().unwrap().id.clone());
        world.store.update(|tx| tx.modify::<Node>(&id, |node| node.description.proxy = proxy)).await.unwrap();
    }

    async fn is_refused(world: &TestControlPlane, service: &str) -> bool {
        let result = world.up_with(&format!("services: {{{service}}}"), UpOptions::default()).await;
        result.inspect_err(|error| assert!(error.to_string().contains("which the proxy"), "{error}")).is_err()
    }

    #[tokio::test]
    async fn a_port_of_a_proxy_is_refused_in_both_orders() {
        let elsewhere = "deploy: {placement: {constraints: [node.hostname == other]}}";
        for (port, more, collides) in [
            ("'8080:80'", "", true),
            ("'8080:80'", elsewhere, true),
            ("'8440-8445:80-85'", "", true),
            ("'192.0.2.1:8440-8445:80-85'", "", true),
            ("{published: 8443, target: 80, mode: host}", "", true),
            ("{published: 8443, target: 80, mode: host}", elsewhere, false),
            ("'80:8080'", "", false),
            ("'8443:80/udp'", "", false),
            ("'127.0.0.1:8080:80'", "", false),
        ] {
            let publisher = format!("other: {{image: web, ports: [{port}], {more}}}");
            for [first, second] in [[ROUTED_SERVICE, &publisher], [&publisher, ROUTED_SERVICE]] {
                let world = cluster().await;
                report_ports(&world).await;

                assert!(!is_refused(&world, first).await);
                assert_eq!(is_refused(&world, second).await, collides, "{second} after {first}");
            }
        }
    }

    #[tokio::test]
    async fn services_with_a_stored_conflict_can_be_updated() {
        let world = cluster().await;
        assert!(!is_refused(&world, &format!("{ROUTED_SERVICE}, other: {{image: one, ports: ['8080:80']}}")).await);
        report_ports(&world).await;

        assert!(!is_refused(&world, "other: {image: two, ports: ['8080:80']}").await);
        assert!(is_refused(&world, "other: {image: two, ports: ['8080:80', '8443:443']}").await);
    }
}
