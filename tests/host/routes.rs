//! Networks on a machine with a VPN or a routing protocol.

use crate::support::TestHost;

fn ip(host: &TestHost, commands: &str) {
    host.write("commands", commands);
    host.other("ip", &["-batch", "commands"]).ok();
}

fn add_uplink(host: &TestHost, mtu: u32) {
    ip(host, &format!("link add wire up mtu {mtu} type bridge\naddress add 203.0.113.2/24 dev wire\n"));
}

#[test]
fn networks_are_created_although_a_vpn_routes_everything() {
    let host = TestHost::new();
    add_uplink(&host, 1500);
    let ranges = ["0.0.0.0/1", "128.0.0.0/1", "172.16.0.0/12", "192.168.0.0/16"];
    ip(&host, &ranges.map(|range| format!("route add {range} via 203.0.113.1\n")).concat());
    host.hoist(&["network", "create", "shop"]).ok();
    host.hoist(&["network", "create", "--subnet", "0.0.0.0/27", "small"]).ok();
    let subnet = host.hoist(&["network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", "small"]).ok();
    assert!(subnet.starts_with("172.") && subnet.ends_with("/27\n"), "{subnet}");
}

#[test]
fn overlay_mtu_fits_the_route_if_the_node_address_is_on_loopback() {
    let host = TestHost::new();
    host.busybox();
    add_uplink(&host, 1400);
    ip(&host, "address add 198.51.100.7/32 dev lo\n");
    ip(&host, "route add 198.51.100.0/24 nexthop via 203.0.113.1 nexthop via 203.0.113.3\n");
    host.hoist(&["swarm", "init", "--advertise-addr", "198.51.100.7"]).ok();
    for (name, option, expected) in [
        ("sized", "--subnet=0.0.0.0/27", "1350\n"),
        ("wide", "--opt=com.docker.network.driver.mtu=1400", "1350\n"),
        ("narrow", "--opt=com.docker.network.driver.mtu=1300", "1300\n"),
    ] {
        host.hoist(&["network", "create", "-d", "overlay", "--attachable", option, name]).ok();
        let mtu = host.hoist(&["run", "--rm", "--network", name, "busybox", "cat", "/sys/class/net/eth0/mtu"]).ok();
        assert_eq!(mtu, expected, "{name}");
    }
    let subnet = host.hoist(&["network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", "sized"]).ok();
    assert!(subnet.starts_with("10.") && subnet.ends_with("/27\n"), "{subnet}");
}
