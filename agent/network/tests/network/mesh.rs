//! The routing mesh: a port of every machine leads to tasks on any machine, and tasks see their client's address.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use hoist_network::{
    AttachRequest, ConnectRequest, IpamPool, MeshPort, MeshRole, NetworkSpec, Overlay, OverlayPeer, Protocol,
    VirtualService,
};
use hoist_proto::id::NetworkId;

use crate::support::{
    self, TestNamespace, connect, machine, nft,
    other::{LOCAL_NODE_IP, REMOTE_NODE_IP, RemoteTestMachine},
    run,
};

const LOCAL_MESH_ADDRESS: &str = "10.255.0.2";
const REMOTE_MESH_ADDRESS: &str = "10.255.0.3";
/// The id of the service `web`.
const WEB_SERVICE_ID: &str = "webwebwebwebwebwebwebwebw";

/// Returns this machine's part of the mesh's network.
fn spec(own: &str) -> NetworkSpec {
    let config =
        IpamPool { subnet: Some("10.255.0.0/16".into()), gateway: Some(own.parse().unwrap()), ..IpamPool::default() };
    let mut spec = NetworkSpec { name: "ingress".into(), driver: "overlay".into(), ..NetworkSpec::default() };
    spec.ipam.pools = vec![config];
    spec
}

fn overlay(local: &str) -> Overlay {
    Overlay { vni: 4096, port: 4791, local: local.parse().unwrap(), mesh: true }
}

fn a_machine(node: &str, own: &str) -> OverlayPeer {
    OverlayPeer {
        id: format!("node-{node}"),
        node: Some(node.parse().unwrap()),
        key: None,
        mac: None,
        addresses: vec![own.parse().unwrap()],
        names: Vec::new(),
        service: None,
        via: Some(own.parse().unwrap()),
        serving: false,
        starting: false,
        lost: false,
    }
}

fn task(name: &str, node: Option<(&str, &str)>, address: &str) -> OverlayPeer {
    OverlayPeer {
        id: name.into(),
        node: node.map(|(node, _)| node.parse().unwrap()),
        key: None,
        mac: None,
        addresses: vec![address.parse().unwrap()],
        names: Vec::new(),
        service: Some(WEB_SERVICE_ID.into()),
        via: node.map(|(_, via)| via.parse().unwrap()),
        serving: true,
        starting: false,
        lost: false,
    }
}

fn web() -> VirtualService {
    let port = |protocol| MeshPort { protocol, published: 8080, target: 80 };
    VirtualService {
        service: WEB_SERVICE_ID.parse().unwrap(),
        network: NetworkId::random(),
        addresses: Vec::new(),
        names: Vec::new(),
        ports: vec![port(Protocol::Tcp), port(Protocol::Udp)],
    }
}

fn on_mesh(address: &str, gw_priority: i64) -> AttachRequest {
    let mesh = ConnectRequest {
        ipv4: Some(address.parse().unwrap()),
        // A server that listens on all addresses responds from the address of the outgoing interface.
        gw_priority,
        ..connect("ingress", &["x"])
    };
    AttachRequest { networks: vec![mesh, connect("bridge", &["x"])], ..AttachRequest::default() }
}

#[test]
fn mesh_port_reaches_tasks_on_all_nodes_and_keeps_client_address() {
    machine(async |machine| {
        let other = RemoteTestMachine::new(machine.root.join("other"));
        let client = TestNamespace::neighbour("203.0.113.1/24", "203.0.113.9/24");
        let networks = machine.networks().await;
        let before = machine.traces();
        let rules_before = run("ip", "rule");
        networks.create_overlay(spec(LOCAL_MESH_ADDRESS), overlay(LOCAL_NODE_IP)).await.unwrap();
        other.on(other.networks.create_overlay(spec(REMOTE_MESH_ADDRESS), overlay(REMOTE_NODE_IP))).unwrap();
        let near =
            TestNamespace::new(&networks.attach("c-near", on_mesh("10.255.0.10", -1)).await.unwrap().sandbox.path);
        let far = other.on(other.networks.attach("c-far", on_mesh("10.255.0.11", 1))).unwrap();
        let far = TestNamespace::new(&far.sandbox.path);
        far.serve_tcp("0.0.0.0:80");
        far.serve_udp("0.0.0.0:80");
        near.serve_text("0.0.0.0:80", "near");

        networks.change_services("ingress", vec![web()], Vec::new()).await.unwrap();
        assert_eq!(client.ask("203.0.113.1:8080").unwrap_err(), "connection refused", "no task yet");
        let here = (LOCAL_NODE_IP, LOCAL_MESH_ADDRESS);
        let there = (REMOTE_NODE_IP, REMOTE_MESH_ADDRESS);
        let all = vec![a_machine(REMOTE_NODE_IP, REMOTE_MESH_ADDRESS), task("far", Some(there), "10.255.0.11")];
        networks.change_peers("ingress", all.clone(), Vec::new()).await.unwrap();
        let theirs = vec![a_machine(LOCAL_NODE_IP, LOCAL_MESH_ADDRESS), task("near", Some(here), "10.255.0.10")];
        other.on(other.networks.change_services("ingress", vec![web()], Vec::new())).unwrap();
        other.on(other.networks.change_peers("ingress", theirs, Vec::new())).unwrap();

        // Connect from another machine, through this one, to a task on the remote machine.
        assert_eq!(client.ask("203.0.113.1:8080").unwrap(), "203.0.113.9");
        assert_eq!(client.ask_udp("203.0.113.1:8080").unwrap(), "203.0.113.9");
        // Connect from this machine itself, through each of its addresses. The task sees the machine as its client.
        assert_eq!(support::ask("127.0.0.1:8080").unwrap(), LOCAL_MESH_ADDRESS);
        assert_eq!(support::ask("203.0.113.1:8080").unwrap(), "203.0.113.1");
        // Connect from a container that is not attached to the mesh.
        let request = AttachRequest { networks: vec![connect("bridge", &["b"])], ..AttachRequest::default() };
        let plain = TestNamespace::new(&networks.attach("c-plain", request).await.unwrap().sandbox.path);
        assert_eq!(plain.ask("203.0.113.1:8080").unwrap(), LOCAL_MESH_ADDRESS);
        // Containers can still reach other machines and each other.
        client.serve_tcp("0.0.0.0:81");
        assert_eq!(near.ask("203.0.113.9:81").unwrap(), "203.0.113.1");
        assert_eq!(near.ask("10.255.0.11:80").unwrap(), "10.255.0.10");

        // The other machine's port is forwarded to tasks on this machine.
        other.inside.run(|| assert_eq!(support::ask(&format!("{REMOTE_NODE_IP}:8080")).unwrap(), "near"));
        // Connections go to both tasks once both serve, and only to those that serve.
        networks.change_peers("ingress", vec![task("near", None, "10.255.0.10")], Vec::new()).await.unwrap();
        let answers = || {
            let all: BTreeSet<String> =
                (0..40).map(|_| client.ask("203.0.113.1:8080").unwrap_or_else(|why| why)).collect();
            all.into_iter().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(answers(), "203.0.113.9 near");
        let leaving = OverlayPeer { serving: false, ..task("far", Some(there), "10.255.0.11") };
        networks.change_peers("ingress", vec![leaving], Vec::new()).await.unwrap();
        assert_eq!(answers(), "near");
        networks.change_peers("ingress", vec![task("far", Some(there), "10.255.0.11")], Vec::new()).await.unwrap();

        // The port is reserved, so that no other process can bind it.
        assert!(std::net::TcpListener::bind("0.0.0.0:8080").is_err());
        drop(networks);
        assert_eq!(answers(), "203.0.113.9 near", "without a daemon");
        let networks = machine.networks().await;
        assert_eq!(answers(), "203.0.113.9 near", "before the cluster has told the next daemon");
        assert!(std::net::TcpListener::bind("0.0.0.0:8080").is_err());
        networks.replace_peers("ingress", [all, vec![task("near", None, "10.255.0.10")]].concat()).await.unwrap();
        assert_eq!(answers(), "203.0.113.9 near", "before it knows the services");
        networks.replace_services("ingress", vec![web()]).await.unwrap();
        assert_eq!(answers(), "203.0.113.9 near");

        networks.change_services("ingress", Vec::new(), vec![WEB_SERVICE_ID.into()]).await.unwrap();
        assert_eq!(client.ask("203.0.113.1:8080").unwrap_err(), "connection refused");
        assert!(!nft().contains("mesh-tcp-8080"), "{}", nft());
        assert!(std::net::TcpListener::bind("0.0.0.0:8080").is_ok());
        for container in ["c-near", "c-plain"] {
            networks.release(container).await.unwrap();
        }
        networks.remove("ingress").await.unwrap();
        other.end();
        assert_eq!(machine.traces(), before, "nothing is left");
        assert_eq!(run("ip", "rule"), rules_before);
    });
}

#[test]
fn stale_mesh_ports_are_closed_after_restart_and_resync() {
    machine(async |machine| {
        let _wire = TestNamespace::neighbour(&format!("{LOCAL_NODE_IP}/24"), &format!("{REMOTE_NODE_IP}/24"));
        let networks = machine.networks().await;
        networks.create_overlay(spec(LOCAL_MESH_ADDRESS), overlay(LOCAL_NODE_IP)).await.unwrap();
        let near =
            TestNamespace::new(&networks.attach("c-near", on_mesh("10.255.0.10", -1)).await.unwrap().sandbox.path);
        near.serve_text("0.0.0.0:80", "task");
        let (rules, table) = (run("ip", "rule"), nft());
        let peers = vec![a_machine(REMOTE_NODE_IP, REMOTE_MESH_ADDRESS), task("near", None, "10.255.0.10")];
        networks.change_peers("ingress", peers, Vec::new()).await.unwrap();
        networks.change_services("ingress", vec![web()], Vec::new()).await.unwrap();
        assert!(nft().contains(REMOTE_NODE_IP) && !table.contains(REMOTE_NODE_IP));
        drop(networks);
        let networks = machine.networks().await;
        assert_eq!(support::ask("127.0.0.1:8080").unwrap(), "task");
        assert!(nft().contains(REMOTE_NODE_IP), "calls that the other machine passes on find their way back");

        networks.replace_peers("ingress", Vec::new()).await.unwrap();
        networks.replace_services("ingress", Vec::new()).await.unwrap();
        let is_closed = || {
            assert_eq!(support::ask("127.0.0.1:8080").unwrap_err(), "connection refused");
            assert!(
                std::net::TcpListener::bind("0.0.0.0:8080").is_ok() && !nft().contains(REMOTE_NODE_IP),
                "{}",
                nft()
            );
            assert_eq!(run("ip", "rule"), rules);
        };
        is_closed();
        drop(networks);
        let networks = machine.networks().await;
        is_closed();
        networks.release("c-near").await.unwrap();
    });
}

#[test]
fn mesh_port_in_use_is_published_only_after_release() {
    machine(async |machine| {
        let _wire = TestNamespace::neighbour(&format!("{LOCAL_NODE_IP}/24"), &format!("{REMOTE_NODE_IP}/24"));
        let networks = machine.networks().await;
        networks.create_overlay(spec(LOCAL_MESH_ADDRESS), overlay(LOCAL_NODE_IP)).await.unwrap();
        let near =
            TestNamespace::new(&networks.attach("c-near", on_mesh("10.255.0.10", -1)).await.unwrap().sandbox.path);
        near.serve_text("0.0.0.0:80", "task");
        let holder = std::net::TcpListener::bind("0.0.0.0:8080").unwrap();
        networks.change_services("ingress", vec![web()], Vec::new()).await.unwrap();
        networks.change_peers("ingress", vec![task("near", None, "10.255.0.10")], Vec::new()).await.unwrap();
        std::thread::spawn(move || {
            drop(holder.accept().map(|(mut s, _)| std::io::Write::write_all(&mut s, b"holder")))
        });
        assert_eq!(support::ask("127.0.0.1:8080").unwrap(), "holder");
        // The listener is closed by now, so the next change publishes the port.
        let again = OverlayPeer { serving: false, ..task("near", None, "10.255.0.10") };
        networks.change_peers("ingress", vec![again], Vec::new()).await.unwrap();
        networks.change_peers("ingress", vec![task("near", None, "10.255.0.10")], Vec::new()).await.unwrap();
        assert_eq!(support::ask("127.0.0.1:8080").unwrap(), "task");
    });
}

/// Returns this machine's addresses on the mesh's network, of both families.
fn of_both(own4: &str, own6: &str) -> NetworkSpec {
    let config =
        IpamPool { subnet: Some("fd55::/64".into()), gateway: Some(own6.parse().unwrap()), ..IpamPool::default() };
    let mut spec = NetworkSpec { enable_ipv6: true, ..spec(own4) };
    spec.ipam.pools.push(config);
    spec
}

fn with_ipv6(peer: OverlayPeer, address: &str) -> OverlayPeer {
    let addresses = [peer.addresses, vec![address.parse().unwrap()]].concat();
    OverlayPeer { addresses, ..peer }
}

#[test]
fn mesh_port_accepts_ipv6_and_keeps_client_address() {
    machine(async |machine| {
        let other = RemoteTestMachine::new(machine.root.join("other"));
        let client = TestNamespace::neighbour("2001:db8:9::1/64", "2001:db8:9::9/64");
        client.ip("route add default via 2001:db8:9::1");
        let networks = machine.networks().await;
        let (before, rules_before) = (machine.traces(), run("ip", "-6 rule"));
        networks.create_overlay(of_both(LOCAL_MESH_ADDRESS, "fd55::2"), overlay(LOCAL_NODE_IP)).await.unwrap();
        other
            .on(other.networks.create_overlay(of_both(REMOTE_MESH_ADDRESS, "fd55::3"), overlay(REMOTE_NODE_IP)))
            .unwrap();
        let both = |v4: &str, v6: &str| {
            let mut request = on_mesh(v4, 1);
            request.networks[0].ipv6 = Some(v6.parse().unwrap());
            request
        };
        let near =
            TestNamespace::new(&networks.attach("c-near", both("10.255.0.10", "fd55::10")).await.unwrap().sandbox.path);
        let far = other.on(other.networks.attach("c-far", both("10.255.0.11", "fd55::11"))).unwrap();
        let far = TestNamespace::new(&far.sandbox.path);
        far.serve_tcp("[::]:80");
        far.serve_udp("[::]:80");
        near.serve_text("[::]:80", "near");

        let (here, there) = ((LOCAL_NODE_IP, LOCAL_MESH_ADDRESS), (REMOTE_NODE_IP, REMOTE_MESH_ADDRESS));
        let far_machine = with_ipv6(a_machine(REMOTE_NODE_IP, REMOTE_MESH_ADDRESS), "fd55::3");
        let far_task = with_ipv6(task("far", Some(there), "10.255.0.11"), "fd55::11");
        networks.change_services("ingress", vec![web()], Vec::new()).await.unwrap();
        networks.change_peers("ingress", vec![far_machine.clone(), far_task.clone()], Vec::new()).await.unwrap();
        let near_machine = with_ipv6(a_machine(LOCAL_NODE_IP, LOCAL_MESH_ADDRESS), "fd55::2");
        let near_task = with_ipv6(task("near", Some(here), "10.255.0.10"), "fd55::10");
        other.on(other.networks.change_services("ingress", vec![web()], Vec::new())).unwrap();
        other.on(other.networks.change_peers("ingress", vec![near_machine, near_task], Vec::new())).unwrap();

        // Connect from another machine, through this one, to a task on the remote machine. The task sees its client,
        // and responses take the same path back.
        assert_eq!(client.ask("[2001:db8:9::1]:8080").unwrap(), "2001:db8:9::9");
        assert_eq!(client.ask_udp("[2001:db8:9::1]:8080").unwrap(), "2001:db8:9::9");
        // Connect from this machine itself. Connections to `::1` are forwarded over IPv4, with the machine as the
        // client.
        assert_eq!(support::ask("[2001:db8:9::1]:8080").unwrap(), "2001:db8:9::1");
        assert_eq!(support::ask("[::1]:8080").unwrap(), format!("::ffff:{LOCAL_MESH_ADDRESS}"));
        assert_eq!(support::ask("127.0.0.1:8080").unwrap(), format!("::ffff:{LOCAL_MESH_ADDRESS}"));
        other.inside.run(|| assert_eq!(support::ask("[::1]:8080").unwrap(), "near"));

        // Connections go to both tasks once both serve. A task without IPv6 only receives connections over IPv4.
        let own = with_ipv6(task("near", None, "10.255.0.10"), "fd55::10");
        networks.change_peers("ingress", vec![own.clone()], Vec::new()).await.unwrap();
        let answers = |to: &str| {
            let all: BTreeSet<String> = (0..40).map(|_| client.ask(to).unwrap_or_else(|why| why)).collect();
            all.into_iter().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(answers("[2001:db8:9::1]:8080"), "2001:db8:9::9 near");
        let old = task("far", Some(there), "10.255.0.11");
        networks.change_peers("ingress", vec![old], Vec::new()).await.unwrap();
        assert_eq!(answers("[2001:db8:9::1]:8080"), "near");

        assert!(std::net::TcpListener::bind("[::]:8080").is_err(), "the port is held");
        drop(networks);
        assert_eq!(answers("[2001:db8:9::1]:8080"), "near", "without a daemon");
        let networks = machine.networks().await;
        networks.replace_services("ingress", vec![web()]).await.unwrap();
        networks.replace_peers("ingress", vec![far_machine, far_task, own]).await.unwrap();
        assert_eq!(answers("[2001:db8:9::1]:8080"), "2001:db8:9::9 near");

        networks.change_services("ingress", Vec::new(), vec![WEB_SERVICE_ID.into()]).await.unwrap();
        assert_eq!(client.ask("[2001:db8:9::1]:8080").unwrap_err(), "connection refused");
        assert!(!nft().contains("mesh6-tcp-8080"), "{}", nft());
        networks.release("c-near").await.unwrap();
        networks.remove("ingress").await.unwrap();
        other.end();
        assert_eq!(machine.traces(), before, "nothing is left");
        assert_eq!(run("ip", "-6 rule"), rules_before);
    });
}

#[test]
fn ipv4_only_mesh_accepts_ipv6_connections() {
    machine(async |machine| {
        let client = TestNamespace::neighbour("2001:db8:9::1/64", "2001:db8:9::9/64");
        let _wire = TestNamespace::neighbour(&format!("{LOCAL_NODE_IP}/24"), &format!("{REMOTE_NODE_IP}/24"));
        let networks = machine.networks().await;
        networks.create_overlay(spec(LOCAL_MESH_ADDRESS), overlay(LOCAL_NODE_IP)).await.unwrap();
        let near =
            TestNamespace::new(&networks.attach("c-near", on_mesh("10.255.0.10", -1)).await.unwrap().sandbox.path);
        near.serve_tcp("0.0.0.0:80");
        networks.change_services("ingress", vec![web()], Vec::new()).await.unwrap();
        networks.change_peers("ingress", vec![task("near", None, "10.255.0.10")], Vec::new()).await.unwrap();
        assert_eq!(client.ask("[2001:db8:9::1]:8080").unwrap(), LOCAL_MESH_ADDRESS, "in the machine's name");
        assert_eq!(support::ask("[::1]:8080").unwrap(), LOCAL_MESH_ADDRESS);
    });
}

/// Returns the connection of the container whose addresses end in this number.
fn numbered(number: u8, role: Option<MeshRole>) -> AttachRequest {
    let mut request = on_mesh(&format!("10.255.0.{number}"), 1);
    request.networks.truncate(1);
    request.networks[0].ipv6 = format!("fd55::{number}").parse().ok();
    request.networks[0].driver_opts.extend(role.map(MeshRole::to_option));
    request
}

#[track_caller]
fn assert_unreachable(callers: &[&TestNamespace], addresses: &[&str]) {
    let reached: Vec<_> = std::thread::scope(|scope| {
        let pairs = (0..callers.len()).flat_map(|caller| addresses.iter().map(move |address| (caller, *address)));
        let calls: Vec<_> = pairs
            .map(|(caller, to)| scope.spawn(move || callers[caller].reaches(to).then_some((caller, to))))
            .collect();
        calls.into_iter().filter_map(|call| call.join().unwrap()).collect()
    });
    assert!(reached.is_empty(), "{reached:?}\n{}", nft());
}

/// `filters_bridges` is whether the `inet` table also sees bridged packets, which changes their way.
fn check_routed_tasks(filters_bridges: &'static str) {
    machine(async move |machine| {
        let other = RemoteTestMachine::new(machine.root.join("other"));
        // These belong to the test's namespaces. A kernel without them never filters.
        let set_filter = || {
            for name in ["iptables", "ip6tables"] {
                let _ = std::fs::write(format!("/proc/sys/net/bridge/bridge-nf-call-{name}"), filters_bridges);
            }
        };
        set_filter();
        other.inside.run(set_filter);

        let networks = machine.networks().await;
        networks.create_overlay(of_both(LOCAL_MESH_ADDRESS, "fd55::2"), overlay(LOCAL_NODE_IP)).await.unwrap();
        other
            .on(other.networks.create_overlay(of_both(REMOTE_MESH_ADDRESS, "fd55::3"), overlay(REMOTE_NODE_IP)))
            .unwrap();

        let attach =
            async |name, request| TestNamespace::new(&networks.attach(name, request).await.unwrap().sandbox.path);
        let routed = attach("routed", numbered(10, Some(MeshRole::RoutedOnly))).await;
        let published = attach("published", numbered(11, None)).await;
        let near = attach("near", numbered(12, None)).await;
        let plain = attach("plain", support::on("bridge", "plain")).await;
        let far = TestNamespace::new(&other.on(other.networks.attach("far", numbered(13, None))).unwrap().sandbox.path);
        for server in [&routed, &published, &near, &other.inside] {
            server.serve_text("[::]:80", "page");
        }

        let peer = |number: u8, node| {
            let peer = task(&number.to_string(), node, &format!("10.255.0.{number}"));
            with_ipv6(OverlayPeer { serving: number == 11, ..peer }, &format!("fd55::{number}"))
        };
        let far_machine = with_ipv6(a_machine(REMOTE_NODE_IP, REMOTE_MESH_ADDRESS), "fd55::3");
        let ours = vec![far_machine, peer(11, None), peer(13, Some((REMOTE_NODE_IP, REMOTE_MESH_ADDRESS)))];
        networks.replace_peers("ingress", ours).await.unwrap();
        networks.replace_services("ingress", vec![web()]).await.unwrap();

        let mut theirs = vec![with_ipv6(a_machine(LOCAL_NODE_IP, LOCAL_MESH_ADDRESS), "fd55::2")];
        theirs.extend([10, 11, 12].map(|number| peer(number, Some((LOCAL_NODE_IP, LOCAL_MESH_ADDRESS)))));
        other.on(other.networks.replace_peers("ingress", theirs)).unwrap();
        other.on(other.networks.replace_services("ingress", vec![web()])).unwrap();

        // A container of an earlier version is closed while it runs, and stays so under the next daemon.
        assert_eq!(near.ask("10.255.0.11:80").unwrap(), "page");
        networks.guard_routed_task("published", MeshRole::Routed).await.unwrap();
        drop(networks);
        run("nft", "flush ruleset");
        let _networks = machine.networks().await;

        let tasks = ["10.255.0.10:80", "10.255.0.11:80", "[fd55::10]:80", "[fd55::11]:80"];
        for address in tasks {
            assert_eq!(support::ask(address).as_deref(), Ok("page"), "{address}");
            assert_eq!(other.inside.ask(address).as_deref(), Ok("page"), "{address}");
        }
        for (number, caller) in [&near, &far, &plain, &published].into_iter().enumerate() {
            for node in [LOCAL_NODE_IP, REMOTE_NODE_IP] {
                assert_eq!(caller.ask(&format!("{node}:8080")).as_deref(), Ok("page"), "{number} to {node}");
            }
        }

        assert_unreachable(&[&near, &far, &plain], &tasks);
        for gateway in [2, 3] {
            for caller in [&near, &far] {
                caller.ip(&format!("route replace 10.255.0.10/31 via 10.255.0.{gateway}"));
                caller.ip(&format!("route replace fd55::10/127 via fd55::{gateway}"));
            }
            assert_unreachable(&[&near, &far], &tasks);
        }

        // This fails if there is a default route already.
        routed.ip("route add default via 10.255.0.2");
        assert_unreachable(
            &[&routed],
            &[&format!("{REMOTE_NODE_IP}:80"), "10.255.0.2:8080", "[fd55::3]:80", "10.255.0.12:80"],
        );
        other.end();
    });
}

#[test]
fn only_machines_reach_routed_tasks_on_filtered_bridges() {
    check_routed_tasks("1");
}

#[test]
fn only_machines_reach_routed_tasks_on_unfiltered_bridges() {
    check_routed_tasks("0");
}

/// Connects again and again until `is_over`; returns the number of calls, and the errors.
fn keep_calling(address: &str, is_over: &AtomicBool) -> (usize, Vec<String>) {
    let calls = (0..1_000_000).take_while(|_| !is_over.load(Ordering::Relaxed));
    let answers: Vec<_> = calls.map(|_| support::ask(address)).collect();
    (answers.len(), answers.into_iter().filter_map(Result::err).collect())
}

#[test]
fn no_connection_fails_at_the_moment_when_the_tasks_change() {
    machine(async |machine| {
        let client = TestNamespace::neighbour(&format!("{LOCAL_NODE_IP}/24"), &format!("{REMOTE_NODE_IP}/24"));
        let networks = machine.networks().await;
        networks.create_overlay(spec(LOCAL_MESH_ADDRESS), overlay(LOCAL_NODE_IP)).await.unwrap();
        let container = async |name, address| {
            TestNamespace::new(&networks.attach(name, on_mesh(address, -1)).await.unwrap().sandbox.path)
        };
        container("c-one", "10.255.0.10").await.serve_text("0.0.0.0:80", "one");
        container("c-two", "10.255.0.11").await.serve_text("0.0.0.0:80", "two");
        let neighbour = container("c-caller", "10.255.0.12").await;

        let mut service = web();
        service.addresses.push("10.255.0.200".parse().unwrap());
        service.ports.retain(|port| port.protocol == Protocol::Tcp);
        networks.change_services("ingress", vec![service], Vec::new()).await.unwrap();
        networks.change_peers("ingress", vec![task("one", None, "10.255.0.10")], Vec::new()).await.unwrap();

        let mut failures = Vec::new();
        for (caller, address) in
            [(client.clone(), format!("{LOCAL_NODE_IP}:8080")), (neighbour, "10.255.0.200:80".into())]
        {
            let is_over = Arc::new(AtomicBool::new(false));
            let calling = std::thread::spawn({
                let is_over = is_over.clone();
                move || caller.run(|| keep_calling(&address, &is_over))
            });
            for round in 0..1000 {
                let second = OverlayPeer { serving: round % 2 == 0, ..task("two", None, "10.255.0.11") };
                networks.change_peers("ingress", vec![second], Vec::new()).await.unwrap();
            }

            is_over.store(true, Ordering::Relaxed);
            let (calls, errors) = calling.join().unwrap();
            assert!(calls > 0);
            failures.extend(errors);
        }
        assert!(failures.is_empty(), "{failures:?}");
    });
}
