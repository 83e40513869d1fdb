//! Tests network settings: their effect on containers, the rejection of invalid ones, and cleanup.

use std::collections::BTreeMap;

use hoist_network::{AttachRequest, ConnectRequest, IpamPool, NetworkSpec, NetworksConfig};

use crate::support::{self, TestNamespace, connect, ip, machine, on, port};

fn named(name: &str) -> NetworkSpec {
    NetworkSpec { name: name.into(), ..NetworkSpec::default() }
}

fn subnet(text: &str) -> IpamPool {
    IpamPool { subnet: Some(text.into()), ..IpamPool::default() }
}

fn option(spec: &mut NetworkSpec, name: &str, value: &str) {
    spec.options.insert(format!("com.docker.network.{name}"), value.into());
}

#[test]
fn requested_endpoint_settings_are_applied() {
    machine(async |machine| {
        let networks = machine.networks().await;
        let mut spec = named("front");
        spec.ipam.pools.push(IpamPool { ip_range: Some("10.5.8.0/24".into()), ..subnet("10.5.0.0/16") });
        spec.ipam.pools.push(subnet("fd00:5::/64"));
        spec.enable_ipv6 = true;
        spec.ipam.pools[0].gateway = Some("10.5.0.254".parse().unwrap());
        option(&mut spec, "driver.mtu", "1400");
        networks.create(spec).await.unwrap();
        networks.create(named("back")).await.unwrap();
        let first = ConnectRequest {
            ipv4: Some("10.5.1.7".parse().unwrap()),
            ipv6: Some("fd00:5::77".parse().unwrap()),
            mac: Some("02:aa:bb:cc:dd:ee".parse().unwrap()),
            link_local: vec!["169.254.7.7".parse().unwrap()],
            interface_name: Some("wan".into()),
            gw_priority: 5,
            ..connect("front", &["a"])
        };
        let sysctls = "net.ipv4.conf.IFNAME.log_martians=1,net.ipv4.conf.IFNAME.rp_filter=2";
        let second = ConnectRequest {
            priority: 9,
            driver_opts: BTreeMap::from([("com.docker.network.endpoint.sysctls".into(), sysctls.into())]),
            ..connect("back", &["a"])
        };
        let request = AttachRequest { networks: vec![first, second], ..AttachRequest::default() };
        let attached = networks.attach("a", request).await.unwrap();
        let names: Vec<_> = attached.endpoints.iter().map(|e| e.interface.clone().unwrap()).collect();
        assert_eq!(names, ["eth0", "wan"], "connected by priority");
        let inside = TestNamespace::new(&attached.sandbox.path);
        let wan = inside.ip("addr show wan");
        for part in ["mtu 1400", "02:aa:bb:cc:dd:ee", "10.5.1.7/16", "169.254.7.7/16", "fd00:5::77/64"] {
            assert!(wan.contains(part), "{part}: {wan}");
        }
        let given = wan.lines().find(|l| l.contains("fd00:5::77")).unwrap();
        assert!(!given.contains("tentative"), "usable at once: {wan}");
        assert!(inside.ip("route").contains("default via 10.5.0.254 dev wan"), "by gateway priority");
        assert!(inside.ip("-6 route").contains("default via fd00:5::1 dev wan"));
        let sysctl =
            inside.run(|| support::run("sysctl", "-n net.ipv4.conf.eth0.log_martians net.ipv4.conf.eth0.rp_filter"));
        assert_eq!(sysctl, "1\n2\n");
        let host = attached.endpoints[1].host_interface.clone().unwrap();
        assert!(ip(&format!("link show {host}")).contains("mtu 1400"));
        let next = networks.attach("b", on("front", "b")).await.unwrap();
        assert_eq!(next.endpoints[0].ipv4.unwrap().0.to_string(), "10.5.8.0", "the first of the range");
        assert!(networks.endpoints(&next.endpoints[0].network).await.iter().map(|e| &*e.container).eq(["a", "b"]));
    });
}

#[test]
fn disabling_icc_isolates_containers_on_one_network() {
    machine(async |machine| {
        let networks = machine.networks().await;
        let mut spec = named("apart");
        option(&mut spec, "bridge.enable_icc", "false");
        networks.create(spec).await.unwrap();
        let request = AttachRequest { ports: vec![port("8080:80")], ..on("apart", "a") };
        let a = networks.attach("a", request).await.unwrap();
        let b = networks.attach("b", on("apart", "b")).await.unwrap();
        let (a, b) = (TestNamespace::new(&a.sandbox.path), TestNamespace::new(&b.sandbox.path));
        a.serve_tcp("0.0.0.0:80");
        assert!(!b.reaches("172.18.0.2:80"));
        // Route through the host instead of directly over the bridge, so that the firewall applies.
        b.ip("route add 172.18.0.2/32 via 172.18.0.1");
        assert!(!b.reaches("172.18.0.2:80"));
        assert!(b.ask("172.18.0.1:8080").is_ok(), "what is published is published to all");
    });
}

#[test]
fn network_without_masquerade_keeps_source_addresses() {
    machine(async |machine| {
        let outside = TestNamespace::neighbour("198.51.100.1/24", "198.51.100.2/24");
        outside.ip("route add 10.6.0.0/16 via 198.51.100.1");
        outside.serve_tcp("0.0.0.0:80");
        let networks = machine.networks().await;
        let mut spec = named("plain");
        spec.ipam.pools.push(subnet("10.6.0.0/16"));
        option(&mut spec, "bridge.enable_ip_masquerade", "false");
        networks.create(spec).await.unwrap();
        let a = networks.attach("a", on("plain", "a")).await.unwrap();
        assert_eq!(TestNamespace::new(&a.sandbox.path).ask("198.51.100.2:80").unwrap(), "10.6.0.2");
    });
}

#[test]
fn removing_many_networks_keeps_used_ones_and_other_links() {
    machine(async |machine| {
        ip("link add mine group 7 type bridge");
        let networks = machine.networks().await;
        let used = networks.create(named("used")).await.unwrap().id;
        let attached = networks.attach("web", on("used", "web")).await.unwrap();
        let host_end = attached.endpoints[0].host_interface.as_deref().unwrap();
        assert!(!ip("-6 route show table all").contains(host_end));
        let bridges = || (ip("-br link show type bridge").lines().count(), support::nft());
        let before = bridges();
        let mut ids = vec![used];
        for name in ["a", "b", "c"] {
            ids.push(networks.create(named(name)).await.unwrap().id);
        }
        let removed = networks.remove_unused(&ids).await.unwrap();
        assert_eq!(removed.iter().map(|network| network.spec.name.as_str()).collect::<Vec<_>>(), ["a", "b", "c"]);
        assert_eq!(bridges(), before);
        assert!(networks.remove_unused(&ids).await.unwrap().is_empty());
    });
}

#[test]
fn existing_bridge_is_used_and_not_removed() {
    machine(async |machine| {
        ip("link add mine type bridge");
        ip("addr add 10.7.0.1/24 dev mine");
        ip("addr add 192.0.2.1/24 dev mine");
        let networks = machine.networks().await;
        let before = machine.traces();
        let mut spec = named("own");
        spec.ipam.pools.push(subnet("10.7.0.0/24"));
        option(&mut spec, "bridge.name", "mine");
        let network = networks.create(spec.clone()).await.unwrap();
        assert_eq!(network.bridge.as_deref(), Some("mine"));
        spec.name = "again".into();
        spec.ipam.pools = vec![subnet("10.8.0.0/24")];
        assert_eq!(
            networks.create(spec.clone()).await.unwrap_err().to_string(),
            "interface name \"mine\" cannot be used: it is the bridge of network own"
        );
        networks.remove("own").await.unwrap();
        assert_eq!(machine.traces(), before);
        assert!(ip("addr show mine").contains("10.7.0.1/24") && ip("addr show mine").contains("192.0.2.1/24"));
        option(&mut spec, "bridge.name", "lo");
        assert_eq!(
            networks.create(spec).await.unwrap_err().to_string(),
            "interface name \"lo\" cannot be used: it exists and is not a bridge"
        );
        assert_eq!(machine.traces(), before);
    });
}

#[test]
fn invalid_requests_are_rejected_without_leftovers() {
    machine(async |machine| {
        ip("link add lan type bridge");
        ip("addr add 10.44.0.1/24 dev lan");
        ip("link set lan up");
        let networks = machine.networks().await;
        networks.create(named("app")).await.unwrap();
        let clean = machine.traces();
        let mut refusals = Vec::new();
        let specs: Vec<NetworkSpec> = vec![
            named("app"),
            named(" x"),
            named("host"),
            NetworkSpec { driver: "overlay".into(), ..named("n") },
            NetworkSpec { driver: "host".into(), ..named("n") },
            NetworkSpec {
                ipam: hoist_network::IpamSpec { pools: vec![subnet("10.44.0.0/16")], ..Default::default() },
                ..named("n")
            },
            NetworkSpec {
                ipam: hoist_network::IpamSpec { pools: vec![subnet("172.18.4.0/24")], ..Default::default() },
                ..named("n")
            },
            NetworkSpec { ipam: hoist_network::IpamSpec { driver: "dhcp".into(), ..Default::default() }, ..named("n") },
        ];
        for spec in specs {
            refusals.push(networks.create(spec).await.unwrap_err().to_string());
            assert_eq!(machine.traces(), clean);
        }
        for name in ["bridge", "nothing"] {
            refusals.push(networks.remove(name).await.unwrap_err().to_string());
        }
        networks.attach("a", on("app", "the-first")).await.unwrap();
        let with = |request: ConnectRequest| AttachRequest { networks: vec![request], ..AttachRequest::default() };
        let static_address = |a: &str| ConnectRequest { ipv4: Some(a.parse().unwrap()), ..connect("app", &["x"]) };
        let attach: Vec<AttachRequest> = vec![
            on("nothing", "x"),
            on("host", "x"),
            with(static_address("172.18.0.2")),
            with(static_address("10.0.0.1")),
            with(ConnectRequest { ipv6: Some("fd00::1".parse().unwrap()), ..connect("app", &["x"]) }),
            with(ConnectRequest { interface_name: Some("lo".into()), ..connect("app", &["x"]) }),
            with(ConnectRequest {
                driver_opts: BTreeMap::from([("com.docker.network.endpoint.sysctls".into(), "red".into())]),
                ..connect("app", &["x"])
            }),
            AttachRequest { networks: vec![connect("app", &[]), connect("app", &[])], ..AttachRequest::default() },
            AttachRequest { networks: vec![connect("app", &[]), connect("none", &[])], ..AttachRequest::default() },
            AttachRequest {
                networks: vec![connect("app", &[]), connect("bridge", &[])],
                ports: vec![port("99:99"), port("203.0.113.1:80:80")],
                ..Default::default()
            },
            // This request fails in the kernel, after all other steps have succeeded.
            with(ConnectRequest {
                driver_opts: BTreeMap::from([(
                    "com.docker.network.endpoint.sysctls".into(),
                    "net.ipv4.conf.IFNAME.nonsense=1".into(),
                )]),
                ..connect("app", &["x"])
            }),
        ];
        let before = machine.traces();
        for request in attach {
            refusals.push(networks.attach("x", request).await.unwrap_err().to_string());
            assert_eq!(machine.traces(), before, "after {}", refusals.last().unwrap());
        }
        refusals.push(networks.attach("../x", on("app", "x")).await.unwrap_err().to_string());
        refusals.push(networks.connect("x", connect("app", &[])).await.unwrap_err().to_string());
        refusals.push(networks.connect("a", connect("app", &[])).await.unwrap_err().to_string());
        refusals.push(networks.connect("a", connect("none", &[])).await.unwrap_err().to_string());
        refusals.push(networks.disconnect("a", "bridge").await.unwrap_err().to_string());
        refusals.push(networks.remove("app").await.unwrap_err().to_string());
        insta::assert_snapshot!(refusals.join("\n"));
        assert_eq!(
            networks.attach("x", on("app", "x")).await.unwrap().endpoints[0].ipv4.unwrap().0.to_string(),
            "172.18.0.3"
        );
    });
}

#[test]
fn address_exhaustion_is_reported() {
    machine(async |machine| {
        let mut options = machine.options();
        options.pools = vec![hoist_network::SubnetPool { base: "10.0.0.0/28".parse().unwrap(), size: 29 }];
        let networks = hoist_network::Networks::open(options).await.unwrap();
        for n in 0..5 {
            networks.attach(&format!("c{n}"), on("bridge", "x")).await.unwrap();
        }
        assert_eq!(
            networks.attach("c5", on("bridge", "x")).await.unwrap_err().to_string(),
            "network bridge has no free address left in 10.0.0.0/29"
        );
        networks.create(named("second")).await.unwrap();
        assert_eq!(
            networks.create(named("third")).await.unwrap_err().to_string(),
            "no free IPv4 subnet is left in the default address pools: specify one, remove unused networks, or set \
             default-address-pools"
        );
        networks.release("c2").await.unwrap();
        assert_eq!(
            networks.attach("c6", on("bridge", "x")).await.unwrap().endpoints[0].ipv4.unwrap().0.to_string(),
            "10.0.0.4"
        );
    });
}

#[test]
fn none_network_and_no_network_give_only_loopback() {
    machine(async |machine| {
        let networks = machine.networks().await;
        for (container, request) in [("a", on("none", "a")), ("b", AttachRequest::default())] {
            let attached = networks.attach(container, request).await.unwrap();
            let links = TestNamespace::new(&attached.sandbox.path).ip("-o link");
            assert_eq!(links.lines().count(), 1, "{links}");
            assert!(links.contains("lo: <LOOPBACK,UP,LOWER_UP>"));
            assert_eq!(networks.sandbox(container).await.unwrap(), attached.sandbox);
            networks.release(container).await.unwrap();
            assert!(networks.sandbox(container).await.is_err());
        }
    });
}

#[test]
fn two_daemons_share_a_machine() {
    machine(async |machine| {
        let networks = machine.networks().await;
        let other = |instance: &str| {
            let roots = (machine.root.join("data2"), machine.root.join("run2"));
            NetworksConfig {
                instance: instance.into(),
                dns: machine.options().dns,
                ..NetworksConfig::new(roots.0, roots.1)
            }
        };
        assert_eq!(
            hoist_network::Networks::open(other("too/long")).await.err().unwrap().to_string(),
            "invalid instance \"too/long\": at most 8 letters, digits and _ are allowed"
        );
        let second = hoist_network::Networks::open(other("b")).await.unwrap();
        let one = networks
            .attach("c", AttachRequest { ports: vec![port("8080:80"), port("127.0.0.1:8082:80")], ..on("bridge", "c") })
            .await
            .unwrap();
        let two =
            second.attach("c", AttachRequest { ports: vec![port("8081:80")], ..on("bridge", "c") }).await.unwrap();
        assert_eq!(one.endpoints[0].ipv4.unwrap().0.to_string(), "172.17.0.2");
        assert_eq!(two.endpoints[0].ipv4.unwrap().0.to_string(), "172.18.0.2");
        for (wanted, address, holder) in [
            ("8080:80", "0.0.0.0:8080", format!(" (pid {})", std::process::id())),
            ("127.0.0.1:8082:80", "127.0.0.1:8082", "a process that cannot be identified".into()),
        ] {
            let request = AttachRequest { ports: vec![port(wanted)], ..on("bridge", "d") };
            let error = second.attach("d", request).await.unwrap_err().to_string();
            let begin = format!("port {address}/tcp is already in use by ");
            assert!(error.starts_with(&begin) && error.ends_with(&holder), "{error}");
        }
        TestNamespace::new(&one.sandbox.path).serve_tcp("0.0.0.0:80");
        TestNamespace::new(&two.sandbox.path).serve_tcp("0.0.0.0:80");
        assert_eq!(support::ask("127.0.0.1:8080").unwrap(), "172.17.0.1");
        assert_eq!(support::ask("127.0.0.1:8081").unwrap(), "172.18.0.1");
        second.reconcile(&[]).await.unwrap();
        assert_eq!(support::ask("127.0.0.1:8080").unwrap(), "172.17.0.1");
    });
}

#[test]
fn host_firewall_rules_apply_to_containers() {
    machine(async |machine| {
        let outside = TestNamespace::neighbour("198.51.100.1/24", "198.51.100.2/24");
        let networks = machine.networks().await;
        let request = AttachRequest { ports: vec![port("8080:80"), port("8081:81")], ..on("bridge", "a") };
        let a = networks.attach("a", request).await.unwrap();
        let a = TestNamespace::new(&a.sandbox.path);
        a.serve_tcp("0.0.0.0:80");
        a.serve_tcp("0.0.0.0:81");
        assert!(outside.ask("198.51.100.1:8080").is_ok() && networks.warnings().await.is_empty());
        support::run("nft", "add table inet filter");
        support::run("nft", "add chain inet filter forward { type filter hook forward priority 10 ; policy drop ; }");
        assert!(!outside.reaches("198.51.100.1:8080"), "a policy of theirs");
        assert_eq!(networks.warnings().await.len(), 1);
        support::run("nft", "add rule inet filter forward ct state established,related accept");
        support::run("nft", "add rule inet filter forward meta l4proto tcp ct original proto-dst 8080 accept");
        assert!(
            outside.ask("198.51.100.1:8080").is_ok() && !outside.reaches("198.51.100.1:8081"),
            "and a rule of theirs"
        );
    });
}

#[test]
fn existing_udp_flow_reaches_newly_published_container() {
    machine(async |machine| {
        let outside = TestNamespace::neighbour("198.51.100.1/24", "198.51.100.2/24");
        let networks = machine.networks().await;
        let client = outside.run(|| std::net::UdpSocket::bind("198.51.100.2:4000").unwrap());
        client.connect("198.51.100.1:5353").unwrap();
        client.set_read_timeout(Some(std::time::Duration::from_secs(5))).unwrap();
        // Connection tracking records this flow as a connection to the host itself.
        client.send(b"?").unwrap();
        let mut buffer = [0; 64];
        let _ = client.recv(&mut buffer);
        for container in ["a", "b"] {
            let request = AttachRequest { ports: vec![port("5353:53/udp")], ..on("bridge", container) };
            let attached = networks.attach(container, request).await.unwrap();
            let inside = TestNamespace::new(&attached.sandbox.path);
            inside.serve_udp("0.0.0.0:53");
            client.send(b"?").unwrap();
            let length = client.recv(&mut buffer).unwrap();
            assert_eq!(&buffer[..length], b"198.51.100.2", "{container}");
            networks.release(container).await.unwrap();
            networks.attach("other", on("bridge", "other")).await.unwrap();
        }
    });
}
