//! Docker's update calls change only what they name, and preserve what tools for Swarm rely on.

use serde_json::Value;

use crate::support::{TestHost, wait_until};

/// A service with all settings that a single machine can run.
const ALL_SETTINGS_YAML: &str = r#"
services:
  web:
    image: busybox
    entrypoint: [sh, -c]
    command: ["exec sleep 1000"]
    environment: {A: b, EMPTY: '', C: null}
    labels: {own: label}
    annotations: {note: kept}
    hostname: front
    domainname: example.org
    user: '0:0'
    group_add: ['7']
    working_dir: /tmp
    tty: true
    stdin_open: true
    init: true
    restart: unless-stopped
    read_only: true
    stop_signal: SIGKILL
    stop_grace_period: 300ms
    healthcheck: {test: [CMD, 'true'], interval: 1s, timeout: 2s, retries: 2, start_period: 1s, start_interval: 200ms}
    pull_policy: never
    cap_add: [NET_RAW]
    cap_drop: [MKNOD]
    security_opt: ['no-new-privileges:true', 'seccomp=unconfined']
    sysctls: {net.ipv4.ip_unprivileged_port_start: '0'}
    ulimits: {nofile: {soft: 512, hard: 1024}, nproc: 900}
    shm_size: 8m
    oom_score_adj: 5
    pids_limit: 100
    cpus: 0.5
    cpu_shares: 512
    mem_limit: 64m
    memswap_limit: 96m
    mem_reservation: 32m
    logging: {driver: json-file, options: {max-size: 1m, max-file: '2'}}
    dns: [127.0.0.1]
    dns_search: [example.org]
    dns_opt: ['ndots:2']
    extra_hosts: ['db.example.org=10.9.8.7', 'gate=host-gateway']
    expose: ['99']
    ports:
      - '127.0.0.1:8081:80'
      - '8082-8083:82-83'
      - {target: 90, published: '8090', mode: host, name: admin, app_protocol: http}
    networks:
      front: {aliases: [www], priority: 10, gw_priority: 3}
      back: {}
    volumes:
      - data:/data
      - {type: volume, source: data, target: /ro, read_only: true, volume: {nocopy: true}}
      - {type: bind, source: ./site, target: /site, bind: {create_host_path: true, propagation: rslave, selinux: z}}
      - {type: tmpfs, target: /run/x, tmpfs: {size: 1m, mode: 0700}}
    tmpfs: ['/scratch:size=1m,noexec']
    secrets: [{source: key, target: key, uid: '3', mode: 0400}]
    configs: [{source: conf, target: /etc/conf}]
    post_start: [{command: [touch, /scratch/started]}]
    depends_on: {db: {condition: service_started, restart: true}}
    deploy:
      labels: {tier: front, hoist.placement: binpack}
      placement: {constraints: [node.role == manager], preferences: [{spread: node.labels.zone}], max_replicas_per_node: 9}
      restart_policy: {condition: on-failure, delay: 2s, max_attempts: 4, window: 9s}
      update_config: {parallelism: 2, order: start-first, failure_action: continue, max_failure_ratio: 0.3}
  db: {image: busybox, command: sleep 1000, stop_grace_period: 300ms}
  beside: {image: busybox, command: sleep 1000, stop_grace_period: 300ms, network_mode: 'service:db', pid: 'service:db'}
  hosted: {image: busybox, command: sleep 1000, stop_grace_period: 300ms, network_mode: host, privileged: true, devices: [/dev/null], ipc: host}
networks: {front: {}, back: {internal: true}}
volumes: {data: {}}
secrets: {key: {file: ./key}}
configs: {conf: {content: text}}
"#;

fn api(host: &TestHost, words: &[&str]) -> Value {
    let socket = host.socket().display().to_string();
    let said = host.other("curl", &[&["-sS", "--unix-socket", &socket], words].concat()).ok();
    serde_json::from_str(&said).unwrap_or_else(|error| panic!("{words:?}: {error}: {said}"))
}

fn service(host: &TestHost, name: &str) -> Value {
    api(host, &[&format!("http://d/v1.50/services/{name}")])
}

fn containers(host: &TestHost) -> Vec<String> {
    let mut ids: Vec<String> = host.hoist(&["ps", "-aq", "--no-trunc"]).ok().lines().map(str::to_owned).collect();
    ids.sort();
    ids
}

#[test]
fn update_changes_only_the_given_settings() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["swarm", "init", "--advertise-addr", "127.0.0.1"]).ok();
    host.write("key", "s3cret");
    host.write("compose.yaml", ALL_SETTINGS_YAML);
    host.hoist(&["compose", "-p", "shop", "up", "-d", "--wait"]).ok();
    let before = containers(&host);
    let dry = || host.hoist(&["compose", "-p", "shop", "up", "--dry-run"]).ok();
    let kept = dry();
    assert!(!kept.contains("create"), "{kept}");
    for name in ["web", "db", "beside", "hosted"] {
        let name = format!("shop_{name}");
        let read = service(&host, &name);
        host.write("spec.json", &read["Spec"].to_string());
        let url = format!("http://d/v1.50/services/{name}/update?version={}", read["Version"]["Index"]);
        let json = ["-H", "content-type: application/json", "-d", "@spec.json"];
        let said = api(&host, &[&[url.as_str()], &json[..]].concat());
        assert!(said.get("message").is_none(), "{name}: {said}");
        assert_eq!(service(&host, &name)["Spec"], read["Spec"], "{name}");
    }
    assert_eq!(dry(), kept);

    // Update with both clients, which only know some of the fields that they receive and send.
    host.hoist(&["service", "scale", "shop_web=1", "shop_db=2"]).ok();
    host.other("docker", &["service", "update", "--quiet", "--label-add", "a=b", "shop_web"]).ok();
    let mounts = service(&host, "shop_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"].clone();
    assert_eq!(mounts.as_array().unwrap().len(), 5, "{mounts}");
    let now = containers(&host);
    assert!(before.iter().all(|id| now.contains(id)) && now.len() == before.len() + 1, "{before:?}\n{now:?}");
    let plan = dry();
    assert!(!plan.contains("recreate") && plan.contains("remove   container shop-db-2"), "{plan}");
    host.hoist(&["compose", "-p", "shop", "up", "-d", "--wait"]).ok();
    assert_eq!(containers(&host), before);

    // The change is applied, and all settings that the API cannot show are preserved.
    host.other("docker", &["service", "update", "--quiet", "--env-add", "NEW=1", "shop_db"]).ok();
    let id = host.hoist(&["ps", "-q", "--filter", "name=shop-db-1"]).ok();
    assert!(!before.iter().any(|old| old.starts_with(id.trim())), "the container is not of the new definition");
    assert!(host.hoist(&["exec", "shop-db-1", "env"]).ok().contains("NEW=1"));
}

#[test]
fn api_behaves_as_third_party_swarm_tools_expect() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["swarm", "init", "--advertise-addr", "127.0.0.1"]).ok();
    host.hoist(&["network", "create", "-d", "overlay", "wide"]).ok();
    let secret = |name: &str| {
        host.write(name, name);
        host.hoist(&["secret", "create", name, name]).ok().trim().to_owned()
    };
    let (old, new) = (secret("old"), secret("new"));
    let sleep = "hostname >/data/h; exec sleep 1000";
    let mount = "type=volume,source=data-{{.Task.Slot}},target=/data";
    let create =
        ["service", "create", "-q", "--no-resolve-image", "--name", "db", "--replicas", "2", "--network", "wide"];
    let more = ["--stop-grace-period", "100ms", "--hostname", "db{{.Task.Slot}}", "--mount", mount];
    let rest = ["--secret", "source=old,target=key", "busybox", "sh", "-c", sleep];
    host.hoist(&[&create[..], &more, &rest].concat()).ok();
    for slot in ["1", "2"] {
        let volume = format!("data-{slot}:/d");
        assert_eq!(host.hoist(&["run", "--rm", "-v", &volume, "busybox", "cat", "/d/h"]).ok(), format!("db{slot}\n"));
    }

    // Proxies send requests to the tasks' own addresses.
    let tasks = api(&host, &["-G", "http://d/v1.50/tasks", "--data-urlencode", "filters={\"service\":[\"db\"]}"]);
    for task in tasks.as_array().unwrap() {
        let on = task["NetworksAttachments"].as_array().unwrap();
        let wide = on.iter().find(|on| on["Network"]["Spec"]["Name"] == "wide").unwrap();
        let address = wide["Addresses"][0].as_str().unwrap();
        assert!(address.starts_with("10.") && address.ends_with("/24"), "{wide}");
    }

    // Secrets and networks can be removed by id and by name.
    let update = |words: &[&str]| host.hoist(&[&["service", "update", "-q"], words, &["db"]].concat()).ok();
    update(&["--secret-rm", &old, "--secret-add", &format!("source={new},target=key")]);
    let key = || host.hoist(&["ps", "-q", "--filter", "name=db.1"]).ok();
    assert_eq!(host.hoist(&["exec", key().trim(), "cat", "/run/secrets/key"]).ok(), "new");
    update(&["--network-rm", "wide"]);
    assert!(service(&host, "db")["Spec"]["TaskTemplate"].get("Networks").is_none());

    // If a network is missing, no part of the stack is created.
    let yaml = "services: {web: {image: busybox, networks: [traefik]}}\nnetworks: {traefik: {external: true}}\n";
    host.write("compose.yaml", yaml);
    let said = host.hoist(&["stack", "deploy", "-c", "compose.yaml", "site"]).fails(1);
    assert!(said.contains("network traefik") && said.contains("hoist network create -d overlay"), "{said}");
    assert_eq!(host.hoist(&["service", "ls", "-q", "--filter", "name=site_web"]).ok(), "");

    // A number that is ten times too large is refused at once, and named in the error.
    for words in [
        &["service", "create", "--replicas", "100000000", "busybox"][..],
        &["service", "scale", "db=100000000"],
        &["job", "submit", "--array", "1-100000000", "busybox", "true"],
        &["job", "submit", "--hold", "--tasks", "100000000", "busybox", "true"],
    ] {
        let said = host.hoist(words);
        assert!(said.code != 0 && said.stderr.contains("at most"), "{words:?}: {said:?}");
    }
    host.hoist(&["service", "rm", "db"]).ok();
    assert!(wait_until(|| containers(&host).is_empty()));
}
