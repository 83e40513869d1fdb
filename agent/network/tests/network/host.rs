//! Containers on a host whose firewall and settings are changed by other programs.
// A failure during setup fails the test.

use std::time::{Duration, Instant};

use hoist_network::{AttachRequest, IpamPool, NetworkSpec, Networks, Overlay};

use crate::support::{self, TestNamespace, machine, on, port, run};

/// Returns whether a condition becomes true within a few seconds.
fn soon(mut what: impl FnMut() -> bool) -> bool {
    let end = Instant::now() + Duration::from_secs(8);
    while Instant::now() < end {
        if what() {
            return true;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    false
}

async fn web(networks: &Networks, container: &str, network: &str, published: &str) -> TestNamespace {
    let request = AttachRequest { ports: vec![port(published)], ..on(network, container) };
    let inside = TestNamespace::new(&networks.attach(container, request).await.unwrap().sandbox.path);
    inside.serve_tcp("0.0.0.0:80");
    inside
}

#[test]
fn iptables_accepts_container_traffic_in_any_start_order() {
    machine(async |machine| {
        let outside = TestNamespace::neighbour("198.51.100.1/24", "198.51.100.2/24");
        outside.serve_tcp("0.0.0.0:80");
        // Set up the firewall as ufw and Docker would before the daemon starts.
        run("iptables", "-N DOCKER-USER");
        run("iptables", "-P FORWARD DROP");
        run("iptables", "-A FORWARD -j DOCKER-USER");
        let networks = machine.networks().await;
        let spec = NetworkSpec { name: "other".into(), ..Default::default() };
        networks.create(spec).await.unwrap();
        let a = web(&networks, "a", "bridge", "8080:80").await;
        let b = web(&networks, "b", "other", "8081:80").await;
        let works = || {
            outside.reaches("198.51.100.1:8080")
                && outside.reaches("198.51.100.1:8081")
                && a.reaches("198.51.100.2:80")
                && b.reaches("198.51.100.2:80")
        };
        assert!(works());
        assert_eq!(networks.warnings().await, Vec::<String>::new());
        let rules = run("iptables", "-S FORWARD");
        let rules: Vec<&str> = rules.lines().collect();
        assert_eq!(rules, ["-P FORWARD DROP", "-A FORWARD -j DOCKER-USER", "-A FORWARD -j HOIST-FORWARD"]);
        assert!(run("iptables", "-S HOIST-FORWARD").contains("-A HOIST-FORWARD -i hst-+ -j ACCEPT"));

        // Traffic that users block for both engines stays blocked.
        run("iptables", "-I DOCKER-USER -s 198.51.100.2 -m conntrack --ctstate NEW -j DROP");
        assert!(!outside.reaches("198.51.100.1:8080"));
        run("iptables", "-F DOCKER-USER");

        // Another program flushes the tables while the daemon runs.
        run("iptables", "-F");
        assert!(soon(works), "{}", run("iptables", "-S"));
        // A firewall service flushes the ruleset before it loads its own rules.
        run("nft", "flush ruleset");
        run("iptables", "-P FORWARD DROP");
        assert!(soon(works), "{}", support::nft());
        // Only published ports are open.
        outside.ip("route add 172.16.0.0/12 via 198.51.100.1");
        assert!(!outside.reaches("172.17.0.2:80"));
    });
}

#[test]
fn disabled_ip_forwarding_is_reenabled() {
    machine(async |machine| {
        let outside = TestNamespace::neighbour("198.51.100.1/24", "198.51.100.2/24");
        let networks = machine.networks().await;
        web(&networks, "a", "bridge", "8080:80").await;
        run("sysctl", "-w net.ipv4.ip_forward=0");
        assert!(soon(|| outside.reaches("198.51.100.1:8080")));
    });
}

#[test]
fn mesh_routing_rules_survive_network_managers() {
    machine(async |machine| {
        let _outside = TestNamespace::neighbour("198.51.100.1/24", "198.51.100.2/24");
        let networks = machine.networks().await;
        let mut spec = NetworkSpec { name: "ingress".into(), driver: "overlay".into(), ..NetworkSpec::default() };
        let gateway = Some("10.255.0.2".parse().unwrap());
        spec.ipam.pools = vec![IpamPool { subnet: Some("10.255.0.0/16".into()), gateway, ..IpamPool::default() }];
        let overlay = Overlay { vni: 4096, port: 4791, local: "198.51.100.1".parse().unwrap(), mesh: true };
        networks.create_overlay(spec, overlay).await.unwrap();
        // systemd-networkd leaves the kernel's rules alone.
        let is_there = || run("ip", "-details rule").contains("to 10.255.0.0/16 lookup main proto kernel");
        assert!(is_there(), "{}", run("ip", "-details rule"));
        run("ip", "rule delete priority 32600");
        assert!(soon(is_there));
    });
}

#[test]
fn blocking_nftables_firewall_is_reported_with_its_remedy() {
    machine(async |machine| {
        let outside = TestNamespace::neighbour("198.51.100.1/24", "198.51.100.2/24");
        let networks = machine.networks().await;
        web(&networks, "a", "bridge", "8080:80").await;
        run("nft", "add table inet mine");
        run("nft", "add chain inet mine forward { type filter hook forward priority 10 ; policy drop ; }");
        assert!(!outside.reaches("198.51.100.1:8080"));
        // Rules for a single port do not accept all traffic of the bridges.
        for way in ["iifname", "oifname"] {
            run_shell(&format!("nft 'add rule inet mine forward {way} \"hst-*\" tcp dport 9 accept'"));
        }
        let warnings = networks.warnings().await;
        let remedy = warnings[0].split_once("run: ").unwrap().1;
        run_shell(remedy);
        assert!(outside.reaches("198.51.100.1:8080"));
        assert_eq!(networks.warnings().await, Vec::<String>::new());
    });
}

#[test]
fn legacy_iptables_that_drops_forwarded_packets_is_reported_with_its_remedy() {
    machine(async |machine| {
        let outside = TestNamespace::neighbour("198.51.100.1/24", "198.51.100.2/24");
        let networks = machine.networks().await;
        web(&networks, "a", "bridge", "8080:80").await;
        run("iptables-legacy", "-P FORWARD DROP");
        assert!(!outside.reaches("198.51.100.1:8080"));
        let warnings = networks.warnings().await;
        run_shell(warnings[0].split_once("run: ").unwrap().1);
        assert!(outside.reaches("198.51.100.1:8080"));
        assert_eq!(networks.warnings().await, Vec::<String>::new());
    });
}

fn run_shell(command: &str) {
    let output = std::process::Command::new("sh").args(["-c", command]).output().unwrap();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
}
