//! Settings that Docker accepts and ignores get a warning, unless they promise isolation.

use crate::support::{CommandOutput, TestHost};

const PROJECT: &str = r#"
name: lax
services:
  app:
    image: busybox
    command: sleep 600
    cpu_count: 2
    cpus: 0.5
    cpu_quota: 0
    userns_mode: keep-id
    volumes: ["data:/data:roz"]
    logging: {driver: none, options: {colour: red}}
    networks: {default: {ipv6_address: "fd00:61::5", x-note: first}}
  lan: {image: busybox, command: sleep 600, networks: [lan], ports: ["8080:80"]}
  guest: {image: busybox, command: sleep 600, network_mode: outer}
volumes: {data: }
networks:
  default:
    driver_opts: {com.docker.network.enable_ipv6: "false", mtu: 1400}
    ipam: {config: [{subnet: 10.61.7.0/24}, {subnet: "fd00:61::/64"}]}
  lan: {driver: macvlan, driver_opts: {parent: wire}}
"#;

#[track_caller]
fn assert_warns(done: &CommandOutput, warnings: &[&str]) {
    assert_eq!(done.code, 0, "{done:?}");
    for warning in warnings {
        assert!(done.stderr.contains(warning), "{warning}: {done:?}");
    }
}

#[test]
fn ignored_settings_warn_the_user_of_each_command() {
    let host = TestHost::new();
    host.busybox();
    host.other("ip", &["link", "add", "wire", "up", "type", "bridge"]).ok();

    let created = host.hoist(&["network", "create", "-o", "encrypted", "--subnet", "fd00:62::/64", "outer"]);
    assert_warns(&created, &["option encrypted is ignored", "fd00:62::/64 is ignored"]);

    host.write("compose.yaml", PROJECT);
    let warnings = [
        "cpu_count is ignored",
        "keep-id is ignored",
        "\"roz\" is ignored: /data is writable",
        "\"colour\" is ignored",
        "ipv6_address is ignored",
        "fd00:61::/64 is ignored",
        "option mtu is ignored",
        "service \"lan\": ports are not published",
    ];
    assert_warns(&host.hoist(&["up", "-d"]), &warnings);
    assert!(host.hoist(&["network", "inspect", "outer"]).ok().contains("lax-guest-1"));

    let run = host.hoist(&["run", "--rm", "--network=lax_lan", "-p", "80", "--kernel-memory=50m", "busybox", "true"]);
    assert_warns(&run, &["ports are not published", "KernelMemory is ignored"]);

    let containers = host.hoist(&["ps", "-q"]).ok();
    host.write("compose.yaml", &PROJECT.replace("x-note: first", "x-note: second"));
    host.hoist(&["up", "-d"]).ok();
    assert_eq!(host.hoist(&["ps", "-q"]).ok(), containers);

    host.write("compose.yaml", &PROJECT.replace("keep-id", "auto"));
    assert!(host.hoist(&["up", "-d"]).fails(1).contains("userns_mode"));
}
