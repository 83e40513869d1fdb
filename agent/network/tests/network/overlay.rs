//! Networks that span two machines, each with its own daemon.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use hoist_network::{
    AttachRequest, ConnectRequest, IpamPool, NetworkSpec, Overlay, OverlayPeer, Sandbox, VirtualService,
};
use hoist_proto::id::NetworkId;

use crate::support::{
    self, TestNamespace, connect, machine,
    other::{LOCAL_NODE_IP, REMOTE_NODE_IP, RemoteTestMachine},
    run,
};

/// The id of the service `web`.
const WEB_SERVICE_ID: &str = "webwebwebwebwebwebwebwebw";

fn spec() -> NetworkSpec {
    let config = |subnet: &str| IpamPool { subnet: Some(subnet.into()), ..IpamPool::default() };
    let mut spec = NetworkSpec { name: "wide".into(), driver: "overlay".into(), ..NetworkSpec::default() };
    spec.enable_ipv6 = true;
    spec.ipam.pools = vec![config("10.20.0.0/20"), config("fd00:20::/64")];
    spec
}

fn overlay(local: &str) -> Overlay {
    Overlay { vni: 4097, port: 4790, local: local.parse().unwrap(), mesh: false }
}

fn at(name: &str, last: u8) -> AttachRequest {
    let request = ConnectRequest {
        ipv4: Some(format!("10.20.3.{last}").parse().unwrap()),
        ipv6: Some(format!("fd00:20::{last}").parse().unwrap()),
        ..connect("wide", &[name])
    };
    AttachRequest { networks: vec![request], ..AttachRequest::default() }
}

fn peer(name: &str, node: &str, last: u8) -> OverlayPeer {
    let addresses: [String; 2] = [format!("10.20.3.{last}"), format!("fd00:20::{last}")];
    OverlayPeer {
        id: format!("task-{name}"),
        node: Some(node.parse().unwrap()),
        key: None,
        mac: None,
        addresses: addresses.iter().map(|a| a.parse().unwrap()).collect(),
        names: vec![name.into(), "web".into(), "tasks.web".into()],
        service: None,
        via: None,
        serving: true,
        starting: false,
        lost: false,
    }
}

fn inside(sandbox: &Sandbox) -> TestNamespace {
    TestNamespace::new(&sandbox.path)
}

/// Returns the addresses from the container's name server, sorted.
fn resolve(inside: &TestNamespace, name: &str) -> String {
    use hickory_proto::op::{Message, Query};
    use hickory_proto::rr::{Name, RData, RecordType};
    inside.run(|| {
        let mut query = Message::query();
        query.metadata.id = 7;
        query.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
        let socket = std::net::UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.set_read_timeout(Some(std::time::Duration::from_secs(20))).unwrap();
        socket.connect("127.0.0.11:53").unwrap();
        socket.send(&query.to_vec().unwrap()).unwrap();
        let mut buffer = [0; 1500];
        let length = socket.recv(&mut buffer).unwrap();
        let answer = Message::from_vec(&buffer[..length]).unwrap();
        let mut all: Vec<String> = answer
            .answers
            .iter()
            .filter_map(|record| match &record.data {
                RData::A(address) => Some(address.to_string()),
                _ => None,
            })
            .collect();
        all.sort();
        all.join(" ")
    })
}

#[test]
fn containers_of_two_machines_reach_each_other_by_address_and_name() {
    machine(async |machine| {
        let other = RemoteTestMachine::new(machine.root.join("other"));
        let networks = machine.networks().await;
        let before = machine.traces();
        networks.create_overlay(spec(), overlay(LOCAL_NODE_IP)).await.unwrap();
        other.on(other.networks.create_overlay(spec(), overlay(REMOTE_NODE_IP))).unwrap();
        let near = inside(&networks.attach("c-near", at("near", 2)).await.unwrap().sandbox);
        let far = inside(&other.on(other.networks.attach("c-far", at("far", 3))).unwrap().sandbox);
        near.serve_tcp("[::]:80");
        far.serve_tcp("[::]:80");
        assert!(!near.reaches("10.20.3.3:80"), "nobody has told of it");

        networks.change_peers("wide", vec![peer("far", REMOTE_NODE_IP, 3)], Vec::new()).await.unwrap();
        other.on(other.networks.change_peers("wide", vec![peer("near", LOCAL_NODE_IP, 2)], Vec::new())).unwrap();
        assert_eq!(near.ask("10.20.3.3:80").unwrap(), "::ffff:10.20.3.2");
        assert_eq!(far.ask("10.20.3.2:80").unwrap(), "::ffff:10.20.3.3");
        assert_eq!(near.ask("[fd00:20::3]:80").unwrap(), "fd00:20::2");
        assert_eq!(far.ask("[fd00:20::2]:80").unwrap(), "fd00:20::3");
        assert!(near.ip("link show eth0").contains("mtu 1450"), "room for the tunnel's headers");
        assert_eq!(resolve(&near, "far."), "10.20.3.3");
        assert_eq!(resolve(&near, "tasks.web."), "10.20.3.3");
        assert_eq!(resolve(&far, "near.wide."), "10.20.3.2");

        // A service has tasks on two machines, and one of them is removed.
        networks.change_peers("wide", vec![peer("third", "198.51.100.3", 4)], Vec::new()).await.unwrap();
        assert_eq!(resolve(&near, "web."), "10.20.3.3 10.20.3.4");
        networks.change_peers("wide", Vec::new(), vec!["task-third".into()]).await.unwrap();
        assert_eq!(resolve(&near, "web."), "10.20.3.3");

        networks.release("c-near").await.unwrap();
        networks.remove("wide").await.unwrap();
        // The other machine's pins are below this machine's root directory.
        other.end();
        assert_eq!(machine.traces(), before, "nothing is left");
    });
}

#[test]
fn overlay_kernel_state_survives_restart_and_is_reconciled() {
    machine(async |machine| {
        let other = RemoteTestMachine::new(machine.root.join("other"));
        let networks = machine.networks().await;
        networks.create_overlay(spec(), overlay(LOCAL_NODE_IP)).await.unwrap();
        other.on(other.networks.create_overlay(spec(), overlay(REMOTE_NODE_IP))).unwrap();
        let near = inside(&networks.attach("c-near", at("near", 2)).await.unwrap().sandbox);
        let far = inside(&other.on(other.networks.attach("c-far", at("far", 3))).unwrap().sandbox);
        far.serve_tcp("0.0.0.0:80");
        let stale = peer("stale", "198.51.100.9", 9);
        networks.change_peers("wide", vec![peer("far", REMOTE_NODE_IP, 3), stale], Vec::new()).await.unwrap();
        other.on(other.networks.change_peers("wide", vec![peer("near", LOCAL_NODE_IP, 2)], Vec::new())).unwrap();
        assert_eq!(near.ask("10.20.3.3:80").unwrap(), "10.20.3.2");
        drop(networks);

        let networks = machine.networks().await;
        assert_eq!(near.ask("10.20.3.3:80").unwrap(), "10.20.3.2", "before a manager has said anything");
        networks.replace_peers("wide", vec![peer("far", REMOTE_NODE_IP, 3)]).await.unwrap();
        assert_eq!(near.ask("10.20.3.3:80").unwrap(), "10.20.3.2");
        assert_eq!(resolve(&near, "web."), "10.20.3.3");
        let told = run("bridge", "fdb show");
        assert!(told.contains(REMOTE_NODE_IP) && !told.contains("198.51.100.9"), "{told}");

        networks.replace_peers("wide", Vec::new()).await.unwrap();
        assert!(!near.reaches("10.20.3.3:80"));
        let told = run("bridge", "fdb show");
        assert!(!told.contains("dst"), "{told}");
        other.end();
    });
}

/// Returns a task of service `web`; it is on this machine if `node` is `None`.
fn task(name: &str, node: Option<&str>, last: u8) -> OverlayPeer {
    OverlayPeer {
        node: node.map(|node| node.parse().unwrap()),
        names: vec![name.into(), "tasks.web".into()],
        service: Some(WEB_SERVICE_ID.into()),
        ..peer(name, REMOTE_NODE_IP, last)
    }
}

fn web() -> VirtualService {
    let addresses = ["10.20.3.200", "fd00:20::200"].map(|a| a.parse().unwrap()).into();
    VirtualService {
        service: WEB_SERVICE_ID.parse().unwrap(),
        network: NetworkId::random(),
        addresses,
        names: vec!["web".into()],
        ports: Vec::new(),
    }
}

/// Connects this many times; returns which servers responded.
fn answers(inside: &TestNamespace, address: &str) -> String {
    let all: BTreeSet<String> = (0..40).map(|_| inside.ask(address).unwrap_or_else(|why| why)).collect();
    all.into_iter().collect::<Vec<_>>().join(" ")
}

#[test]
fn virtual_ip_reaches_serving_tasks_on_any_node() {
    machine(async |machine| {
        let other = RemoteTestMachine::new(machine.root.join("other"));
        let networks = machine.networks().await;
        networks.create_overlay(spec(), overlay(LOCAL_NODE_IP)).await.unwrap();
        other.on(other.networks.create_overlay(spec(), overlay(REMOTE_NODE_IP))).unwrap();
        let near = inside(&networks.attach("c-near", at("near", 2)).await.unwrap().sandbox);
        let far = inside(&other.on(other.networks.attach("c-far", at("far", 3))).unwrap().sandbox);
        near.serve_text("[::]:80", "near");
        far.serve_text("[::]:80", "far");
        far.serve_tcp("[::]:81");
        let here = vec![peer("near", LOCAL_NODE_IP, 2), peer("late", LOCAL_NODE_IP, 4)];
        other.on(other.networks.change_peers("wide", here, Vec::new())).unwrap();

        networks.change_services("wide", vec![web()], Vec::new()).await.unwrap();
        assert_eq!(resolve(&near, "web."), "10.20.3.200");
        assert_eq!(near.ask("10.20.3.200:80").unwrap_err(), "connection refused", "nobody stands behind it yet");
        assert_eq!(near.ask("[fd00:20::200]:80").unwrap_err(), "connection refused");

        let both = vec![task("far", Some(REMOTE_NODE_IP), 3), task("near", None, 2)];
        networks.change_peers("wide", both.clone(), Vec::new()).await.unwrap();
        assert_eq!(answers(&near, "10.20.3.200:80"), "far near");
        assert_eq!(answers(&near, "[fd00:20::200]:80"), "far near");
        assert_eq!(resolve(&near, "web."), "10.20.3.200");
        // A container that joins later also sees the existing services and tasks.
        let late = inside(&networks.attach("c-late", at("late", 4)).await.unwrap().sandbox);
        assert_eq!(answers(&late, "10.20.3.200:80"), "far near");

        // A task that is about to stop gets no new connections, and keeps the existing ones.
        let mut held = near.connect("10.20.3.3:82", "10.20.3.200:82", &far);
        let leaving = OverlayPeer { serving: false, ..task("far", Some(REMOTE_NODE_IP), 3) };
        networks.change_peers("wide", vec![leaving], Vec::new()).await.unwrap();
        assert_eq!(answers(&near, "10.20.3.200:80"), "near");
        assert_eq!(held.echo("still there"), "still there");
        assert_eq!(near.ask("10.20.3.3:80").unwrap(), "far", "by its own address");

        // The task sees the client's own address.
        networks
            .change_peers("wide", vec![task("far", Some(REMOTE_NODE_IP), 3)], vec!["task-near".into()])
            .await
            .unwrap();
        assert_eq!(near.ask("10.20.3.200:81").unwrap(), "::ffff:10.20.3.2");

        // The next daemon gets the same information again, with a correction.
        drop(networks);
        assert_eq!(answers(&near, "10.20.3.200:80"), "far");
        let networks = machine.networks().await;
        networks.replace_services("wide", vec![web()]).await.unwrap();
        networks.replace_peers("wide", both).await.unwrap();
        assert_eq!(answers(&near, "10.20.3.200:80"), "far near");
        assert_eq!(resolve(&near, "web."), "10.20.3.200");
        networks.change_services("wide", Vec::new(), vec![WEB_SERVICE_ID.into()]).await.unwrap();
        assert!(!near.reaches("10.20.3.200:80"), "it is nobody's");
        assert_eq!(resolve(&near, "web."), "");
        assert!(near.run(support::nft).contains("table inet hoist-services"));
        assert!(!near.run(support::nft).contains("10.20.3.200"));
        other.end();
    });
}

#[test]
fn connections_to_a_lost_task_get_a_second_before_they_are_reset() {
    machine(async |machine| {
        let other = RemoteTestMachine::new(machine.root.join("other"));
        let networks = machine.networks().await;
        networks.create_overlay(spec(), overlay(LOCAL_NODE_IP)).await.unwrap();
        other.on(other.networks.create_overlay(spec(), overlay(REMOTE_NODE_IP))).unwrap();
        let near = inside(&networks.attach("c-near", at("near", 2)).await.unwrap().sandbox);
        let far = inside(&other.on(other.networks.attach("c-far", at("far", 3))).unwrap().sandbox);
        other.on(other.networks.change_peers("wide", vec![peer("near", LOCAL_NODE_IP, 2)], Vec::new())).unwrap();

        let serving = task("far", Some(REMOTE_NODE_IP), 3);
        let lost = OverlayPeer { serving: false, lost: true, ..serving.clone() };
        networks.change_services("wide", vec![web()], Vec::new()).await.unwrap();
        networks.change_peers("wide", vec![serving.clone(), task("near", None, 2)], Vec::new()).await.unwrap();
        let mut held = near.connect("10.20.3.3:82", "10.20.3.200:82", &far);

        let on_paused_clock = move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
            let report = |peer: &OverlayPeer, millis_to_pass: u64| {
                runtime.block_on(async {
                    networks.change_peers("wide", vec![peer.clone()], Vec::new()).await.unwrap();
                    tokio::time::sleep(Duration::from_millis(millis_to_pass)).await;
                });
            };

            report(&lost, 900);
            assert!(!held.is_reset(), "a request in progress can finish");
            report(&OverlayPeer { serving: false, ..serving.clone() }, 2000);
            assert!(!held.is_reset(), "its node has come back in time");

            report(&lost, 900);
            let successor = OverlayPeer { id: "successor".into(), serving: false, ..serving };
            runtime.block_on(networks.change_peers("wide", vec![successor.clone()], vec![lost.id.clone()])).unwrap();
            report(&successor, 2000);
            assert!(!held.is_reset(), "another task has got its address");
            runtime.block_on(networks.change_peers("wide", Vec::new(), vec![successor.id])).unwrap();

            report(&lost, 1100);
            assert!(held.is_reset());
        };
        tokio::task::spawn_blocking(on_paused_clock).await.unwrap();
        other.end();
    });
}

#[test]
fn members_keep_their_names_and_lose_no_packet_while_they_change() {
    machine(async |machine| {
        let other = RemoteTestMachine::new(machine.root.join("other"));
        let networks = machine.networks().await;
        networks.create_overlay(spec(), overlay(LOCAL_NODE_IP)).await.unwrap();
        other.on(other.networks.create_overlay(spec(), overlay(REMOTE_NODE_IP))).unwrap();
        let near = inside(&networks.attach("c-near", at("near", 2)).await.unwrap().sandbox);
        let far = inside(&other.on(other.networks.attach("c-far", at("far", 3))).unwrap().sandbox);
        far.serve_udp("0.0.0.0:80");

        let member = |serving| vec![OverlayPeer { serving, ..peer("far", REMOTE_NODE_IP, 3) }];
        other.on(other.networks.change_peers("wide", vec![peer("near", LOCAL_NODE_IP, 2)], Vec::new())).unwrap();
        networks.change_peers("wide", member(true), Vec::new()).await.unwrap();

        // `ask_udp` would repeat a lost datagram.
        let socket = near.run(|| std::net::UdpSocket::bind("0.0.0.0:0").unwrap());
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        let client = std::thread::spawn(move || {
            for _ in 0..10_000 {
                socket.send_to(b"?", "10.20.3.3:80").unwrap();
                socket.recv(&mut [0; 64]).expect("no datagram is lost");
            }
            for _ in 0..1000 {
                assert_eq!(resolve(&near, "far."), "10.20.3.3");
            }
        });
        for serving in [false, true].into_iter().cycle().take_while(|_| !client.is_finished()) {
            networks.change_peers("wide", member(serving), Vec::new()).await.unwrap();
        }

        client.join().unwrap();

        networks.change_peers("wide", vec![peer("far", "198.51.100.9", 3)], Vec::new()).await.unwrap();
        let forwards = run("bridge", "fdb show");
        assert!(forwards.contains("198.51.100.9") && !forwards.contains(REMOTE_NODE_IP), "it has moved: {forwards}");
        other.end();
    });
}

#[test]
fn an_address_that_moves_to_the_callers_machine_is_reached_at_once() {
    machine(async |machine| {
        let other = RemoteTestMachine::new(machine.root.join("other"));
        let networks = machine.networks().await;
        networks.create_overlay(spec(), overlay(LOCAL_NODE_IP)).await.unwrap();
        other.on(other.networks.create_overlay(spec(), overlay(REMOTE_NODE_IP))).unwrap();
        let near = inside(&networks.attach("c-near", at("near", 2)).await.unwrap().sandbox);
        let far = inside(&other.on(other.networks.attach("c-far", at("far", 3))).unwrap().sandbox);
        far.serve_udp("0.0.0.0:80");

        let is_sent_to_tunnel =
            || run("bridge", "fdb show").lines().any(|entry| entry.contains(":0a:14:03:03 dev hsv-"));
        networks.change_peers("wide", vec![peer("far", REMOTE_NODE_IP, 3)], Vec::new()).await.unwrap();
        other.on(other.networks.change_peers("wide", vec![peer("near", LOCAL_NODE_IP, 2)], Vec::new())).unwrap();
        near.ask_udp("10.20.3.3:80").unwrap();
        assert!(is_sent_to_tunnel());

        other.on(other.networks.release("c-far")).unwrap();
        networks.change_peers("wide", Vec::new(), vec!["task-far".into()]).await.unwrap();
        assert!(!is_sent_to_tunnel(), "a successor that sends nothing would not be reached");

        let moved = inside(&networks.attach("c-moved", at("far", 3)).await.unwrap().sandbox);
        moved.serve_text("0.0.0.0:80", "moved");
        assert_eq!(near.ask("10.20.3.3:80").unwrap(), "moved");
        other.end();
    });
}

#[test]
fn overlay_uses_link_that_appears_after_daemon_start() {
    machine(async |machine| {
        let _wire = TestNamespace::neighbour(&format!("{LOCAL_NODE_IP}/24"), &format!("{REMOTE_NODE_IP}/24"));
        let networks = machine.networks().await;
        networks.create_overlay(spec(), overlay(LOCAL_NODE_IP)).await.unwrap();
        assert!(!networks.retry_create("wide").await.unwrap(), "it works");
        drop(networks);
        let links = support::ip("-br addr");
        let wire = links
            .lines()
            .find(|line| line.contains(LOCAL_NODE_IP))
            .and_then(|line| line.split(['@', ' ']).next())
            .unwrap();
        support::ip(&format!("addr del {LOCAL_NODE_IP}/24 dev {wire}"));
        let networks = machine.networks().await;
        let error = networks.attach("c-near", at("near", 2)).await.unwrap_err().to_string();
        assert!(error.contains("no interface of this machine has the address 198.51.100.1"), "{error}");
        assert!(networks.retry_create("wide").await.is_err());
        support::ip(&format!("addr add {LOCAL_NODE_IP}/24 dev {wire}"));
        assert!(networks.retry_create("wide").await.unwrap());
        networks.replace_peers("wide", vec![peer("far", REMOTE_NODE_IP, 3)]).await.unwrap();
        let near = inside(&networks.attach("c-near", at("near", 2)).await.unwrap().sandbox);
        assert_eq!(resolve(&near, "far."), "10.20.3.3");
    });
}

#[test]
fn thousands_of_peers_are_added_and_removed() {
    machine(async |machine| {
        let _wire = TestNamespace::neighbour(&format!("{LOCAL_NODE_IP}/24"), &format!("{REMOTE_NODE_IP}/24"));
        let networks = machine.networks().await;
        networks.create_overlay(spec(), overlay(LOCAL_NODE_IP)).await.unwrap();
        let many: Vec<OverlayPeer> = (0..3000_u32)
            .map(|n| OverlayPeer {
                id: n.to_string(),
                node: Some(IpAddr::from([198, 51, 100, 2 + (n % 200) as u8])),
                key: None,
                mac: None,
                addresses: vec![IpAddr::from([10, 20, (n / 250) as u8 + 1, (n % 250) as u8])],
                names: vec![format!("web-{n}"), "web".into()],
                service: None,
                via: None,
                serving: true,
                starting: false,
                lost: false,
            })
            .collect();
        let count = || run("bridge", "fdb show").lines().filter(|l| l.contains(" dst ")).count();
        networks.replace_peers("wide", many.clone()).await.unwrap();
        assert_eq!(count(), 3000);
        networks.replace_peers("wide", many[..10].to_vec()).await.unwrap();
        assert_eq!(count(), 10);
        networks.remove("wide").await.unwrap();
        assert_eq!(count(), 0);
    });
}

#[test]
fn invalid_overlay_requests_are_rejected_with_a_reason() {
    machine(async |machine| {
        let _wire = TestNamespace::neighbour(&format!("{LOCAL_NODE_IP}/24"), &format!("{REMOTE_NODE_IP}/24"));
        let networks = machine.networks().await;
        let mut encrypted = spec();
        encrypted.options.insert("encrypted".into(), "perhaps".into());
        let refusals = [
            networks.create(spec()).await.unwrap_err(),
            networks.create_overlay(spec(), overlay("203.0.113.1")).await.unwrap_err(),
            networks.create_overlay(spec(), Overlay { vni: 1 << 24, ..overlay(LOCAL_NODE_IP) }).await.unwrap_err(),
            networks.create_overlay(encrypted, overlay(LOCAL_NODE_IP)).await.unwrap_err(),
            networks.change_peers("bridge", Vec::new(), Vec::new()).await.unwrap_err(),
        ];
        let refusals: Vec<String> = refusals.iter().map(ToString::to_string).collect();
        insta::assert_snapshot!(refusals.join("\n"), @r#"
        network driver "overlay" is not supported: use bridge, macvlan, ipvlan, host or none
        network wide cannot span machines here: no interface of this machine has the address 203.0.113.1 of its data path
        network wide cannot span machines here: VXLAN identifier 16777216 is not between 1 and 16777215
        driver option encrypted="perhaps": expected true or false
        network bridge cannot span machines here: the network was created with local scope
        "#);
    });
}
