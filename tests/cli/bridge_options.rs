//! How a bridge is connected to other networks. Containers on a second bridge stand in for other machines.

use crate::support::{TestHost, wait_until};

const BRIDGE: &str = "-o com.docker.network.bridge";

#[track_caller]
fn hoist(host: &TestHost, line: &str) -> String {
    host.hoist(&line.split_whitespace().collect::<Vec<_>>()).ok()
}

/// Creates the network 10.70.N.0/24 and fd70:N::/64, and a container of the same name with the address 2. Its ports 80
/// and 81 answer with its list of connections.
fn serve(host: &TestHost, name: &str, number: u8, options: &str, flags: &str) {
    hoist(
        host,
        &format!("network create --ipv6 --subnet 10.70.{number}.0/24 --subnet fd70:{number}::/64 {options} {name}"),
    );
    hoist(host, &format!("run -d --name {name} --network {name} {flags} busybox nc -ll -p 80 -e netstat -tn"));
    hoist(host, &format!("exec -d {name} nc -ll -p 81 -e netstat -tn"));
    assert!(wait_until(|| {
        let listening = hoist(host, &format!("exec {name} netstat -ltn"));
        listening.contains(":80 ") && listening.contains(":81 ")
    }));
}

#[track_caller]
fn request(host: &TestHost, client: &str, target: &str) -> String {
    hoist(host, &format!("exec {client} nc -w 30 {target}"))
}

#[track_caller]
fn assert_closed(host: &TestHost, client: &str, targets: &[&str]) {
    let script = "for target; do nc -w 1 $target && echo $target & done; wait";
    assert_eq!(host.hoist(&[&["exec", client, "sh", "-c", script, "sh"], targets].concat()).ok(), "");
}

fn mode(name: &str) -> String {
    format!("{BRIDGE}.gateway_mode_ipv4={name} {BRIDGE}.gateway_mode_ipv6={name}")
}

#[test]
fn gateway_options_decide_which_ports_and_addresses_are_visible() {
    let mut host = TestHost::new();
    host.busybox();
    let sources = "-o com.docker.network.host_ipv4=10.70.4.1 -o com.docker.network.host_ipv6=fd70:4::1";
    serve(&host, "client", 1, &format!("{BRIDGE}.name=lan {sources}"), "");
    serve(&host, "routed", 2, &mode("routed"), "-p 8080:80 -p 8082:80 -p 127.0.0.1:8081:81");
    serve(&host, "unprotected", 3, &mode("nat-unprotected"), "");
    serve(&host, "trusting", 4, &format!("{BRIDGE}.trusted_host_interfaces=other:lan"), "-p 80");

    assert_eq!(hoist(&host, "port routed"), "81/tcp -> 127.0.0.1:8081\n");
    assert!(request(&host, "client", "10.70.2.2 80").contains("10.70.4.1:"));
    assert!(request(&host, "client", "fd70:2::2 80").contains("fd70:4::1:"));
    assert!(request(&host, "routed", "10.70.3.2 81").contains("10.70.2.2:"));
    assert_closed(&host, "routed", &["10.70.4.2 80", "10.70.1.2 80"]);

    host.restart_with(&[]);
    request(&host, "client", "10.70.4.2 80");
    hoist(&host, "network disconnect routed routed");
    hoist(&host, "network connect routed routed");
    request(&host, "client", "10.70.2.2 80");
    assert_closed(&host, "client", &["10.70.2.2 81", "fd70:2::2 81", "10.70.4.2 81", "10.70.1.1 8080"]);

    // The next container with one of these addresses must not inherit an open port.
    hoist(&host, "rm -f routed trusting");
    let rules = host.other("nft", &["list", "ruleset"]).ok();
    assert!(!rules.contains("tcp . 80"), "{rules}");
}

#[test]
fn isolated_bridge_has_no_address() {
    let host = TestHost::new();
    host.busybox();
    serve(&host, "inner", 1, &format!("--internal {BRIDGE}.name=inner {}", mode("isolated")), "");

    assert_eq!(host.other("ip", &["-o", "address", "show", "inner"]).ok(), "");
    for target in ["inner", "10.70.1.2", "fd70:1::2"] {
        hoist(&host, &format!("run --rm --network inner busybox nc -w 30 {target} 80"));
    }
}

#[test]
fn port_on_the_default_gateway_is_reached_as_host_gateway() {
    let host = TestHost::new();
    host.busybox();
    let gateway = host.hoist(&["network", "inspect", "bridge", "-f", "{{(index .IPAM.Config 0).Gateway}}"]).ok();
    serve(&host, "client", 1, "", "--add-host me:host-gateway");
    serve(&host, "server", 2, "", &format!("-p {}:8080:80 -p 10.70.1.1:8081:81", gateway.trim()));

    request(&host, "client", "me 8080");
    request(&host, "client", "me 8081");
    assert_closed(&host, "client", &["10.70.2.1 8080"]);
}

#[test]
fn status_counts_used_and_free_addresses() {
    let host = TestHost::new();
    host.busybox();
    serve(&host, "counted", 1, "", "");

    let status = host.hoist(&["network", "inspect", "counted", "-f", "{{json .Status.IPAM.Subnets}}"]).ok();
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["10.70.1.0/24"], serde_json::json!({"IPsInUse": 4, "DynamicIPsAvailable": 252}));
    assert_eq!(status["fd70:1::/64"]["IPsInUse"], 3);
}
