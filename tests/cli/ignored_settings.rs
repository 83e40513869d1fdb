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

const WITH_MISTAKES: &str = r#"
name: lax
services:
  app:
    image: busybox
    command: sleep 600
    init: true
    restart: none
    labels: {com.docker.compose.project: other}
    expose: ["8080:80", 53/UDP]
    cpus: 0
    tmpfs: ["/share:size=10%"]
    sysctls: [net/core/somaxconn=77]
    volumes: [{type: volume, target: /data, bind: {propagation: rshared}}]
    secrets: [{source: key, uid: www}]
    develop: {watch: [{action: rebuild, path: .}]}
    deploy:
      mode: replica
      endpoint_mode: host
      placement: {constraints: [node.role = manager]}
      rollback_config: {failure_action: rollback}
      resources: {limits: {cpus: "1"}}
  trainer:
    image: busybox
    runtime: io.containerd.runc.v2
    deploy: {resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: SSD, value: 1}}]}}}
secrets: {key: {file: key}}
networks: {default: {name: outer, external: true, driver: overlay}}
"#;

#[test]
fn mistakes_that_docker_compose_overlooks_stop_only_a_cluster() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["network", "create", "outer"]).ok();
    host.other("install", &["-m", "600", "/dev/null", "key"]).ok();
    host.write("compose.yaml", WITH_MISTAKES);

    let warnings = [
        "is reserved for Compose",
        "in expose is ignored",
        "\"bind\" are ignored",
        "owner \"www\"",
        "needs \"build\"",
        "deploy.mode is ignored",
        "endpoint_mode is ignored",
        "deploy.placement is ignored",
        "failure_action is ignored",
        "SSD is ignored",
        "\"driver\" is ignored",
    ];
    assert_warns(&host.hoist(&["up", "-d"]), &warnings);
    let script = "cat /proc/sys/net/core/somaxconn; stat -c %a /run/secrets/key";
    for command in ["exec", "run"] {
        assert_eq!(host.hoist(&["compose", command, "app", "sh", "-c", script]).ok(), "77\n600\n");
    }

    host.hoist(&["swarm", "init", "--advertise-addr", "127.0.0.1"]).ok();
    let refusal = host.hoist(&["up", "-d"]).fails(1);
    for mistake in ["invalid deploy.mode", "invalid deploy.endpoint_mode", "invalid deploy.rollback", "= manager"] {
        assert!(refusal.contains(mistake), "{refusal}");
    }
}
