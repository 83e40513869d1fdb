//! Nodes that are disconnected, rebooted, removed, copied or moved to another address.

use std::fs;

use crate::support::{
    lab::TestLab,
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
};

const SECRET_PROJECT_YAML: &str = "
services:
  db: {image: busybox, init: true, restart: always, command: sleep 1000, secrets: [password], deploy: {mode: global}}
secrets: {password: {file: password}}
";
const INSPECT_STARTED_AT: &str = "inspect -f '{{.Id}} {{.State.StartedAt}}' shop-db-1";

fn reboot(shop: &ShopLab, node: &str) {
    shop.lab(&["kill", node]).ok();
    shop.lab(&["start", node]).ok();
}

fn has_secret(shop: &ShopLab, node: &str) -> bool {
    shop.shell(node, "hoist exec $(hoist ps -q) cat /run/secrets/password").stdout == "hunter2"
}

#[test]
fn a_disconnected_node_keeps_its_database_and_its_job() {
    let shop = ShopLab::new(1, 1);
    shop.up(DATABASE_YAML).ok();
    let started = shop.at("w1", INSPECT_STARTED_AT).ok();
    let script = "sh -c 'echo run >>/lab/runs; until test -e /lab/end; do sleep 0.1; done'";
    shop.m1("node update --availability pause m1").ok();
    shop.m1(&format!("job submit --name j -v $PWD:/lab busybox {script}")).ok();
    assert!(wait_until(|| shop.path().join("runs").exists()));
    shop.m1("node update --availability active m1").ok();

    shop.lab(&["cut", "w1"]).ok();
    shop.wait_for("m1", "job show 1 --format '{{.State}}: {{.Reason}}'", "running: waiting for node w1, which is down");
    assert_eq!(shop.m1("service ls -f name=shop_db --format {{.Replicas}}").ok(), "0/1\n");
    assert!(shop.m1("compose stop").fails(1).contains("may still be running on node w1"));

    shop.write("end", "");
    // The result also survives a restart of the daemon before it is reported.
    assert!(wait_until(|| !shop.at("w1", "ps").ok().contains("job-1")));
    shop.lab(&["stop", "w1"]).ok();
    shop.lab(&["start", "w1"]).ok();
    shop.lab(&["heal"]).ok();
    shop.wait_for("m1", "job show 1 --format {{.State}}", "completed");
    assert_eq!(fs::read_to_string(shop.path().join("runs")).unwrap(), "run\n");
    shop.m1("up -d").ok();

    let started_again = shop.at("w1", INSPECT_STARTED_AT).ok();
    assert_eq!(started.split(' ').next(), started_again.split(' ').next());
    shop.lab(&["cut", "w1"]).ok();
    shop.wait_until_down("w1");
    shop.lab(&["heal"]).ok();
    shop.node_of("shop_db");
    assert_eq!(shop.at("w1", INSPECT_STARTED_AT).ok(), started_again);
}

#[test]
fn an_exclusive_task_waits_until_its_node_is_removed_which_then_stops_it() {
    let shop = ShopLab::new(1, 2);
    let create = "service create -q --init --constraint node.role==worker";
    shop.m1("node update --availability pause w2").ok();
    shop.m1(&format!("{create} --name single --label hoist.exclusive=true busybox sleep 1000")).ok();
    shop.m1(&format!("{create} --name stateless busybox sleep 1000")).ok();
    shop.m1("node update --availability active w2").ok();

    shop.lab(&["cut", "w1"]).ok();
    assert!(wait_until(|| shop.nodes_of("stateless") == ["w2"]));
    shop.wait_for("m1", "service ps --no-trunc single", "must not run twice, and may still be running on node w1");
    assert_eq!(shop.nodes_of("single"), [""; 0]);
    shop.m1("node rm w1").ok();
    assert_eq!(shop.node_of("single"), "w2");

    shop.lab(&["heal"]).ok();
    shop.wait_for("w1", "info -f '{{.Swarm.LocalNodeState}} {{.Swarm.Error}}'", "it was removed");
    assert!(wait_until(|| shop.at("w1", "ps -q").ok().is_empty()));
}

#[test]
fn secrets_return_after_a_reboot_without_managers() {
    let shop = ShopLab::new(1, 1);
    shop.write("password", "hunter2");
    shop.up(SECRET_PROJECT_YAML).ok();
    let saved = shop.path().join("d/lab/lab/w1/agent/secrets");
    assert!(wait_until(|| saved.exists() && has_secret(&shop, "w1")));
    assert_eq!(shop.shell("m1", "grep -rlE 'hunter2|aHVudGVyMg' d").stdout, "", "the secret is readable on a disk");

    shop.lab(&["kill", "m1"]).ok();
    reboot(&shop, "w1");
    assert!(wait_until(|| has_secret(&shop, "w1")), "{}", shop.at("w1", "ps -a").stdout);
    shop.lab(&["start", "m1"]).ok();
    assert!(wait_until(|| has_secret(&shop, "m1")));
    shop.m1("swarm update --autolock").ok();
    assert!(wait_until(|| !saved.exists()));
    reboot(&shop, "w1");
    assert!(wait_until(|| has_secret(&shop, "w1")));
}

#[test]
fn secrets_return_after_the_reboot_of_a_standalone_machine() {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "0", "--no-swarm"]));
    shop.write("password", "hunter2");
    shop.up(&SECRET_PROJECT_YAML.replace(", deploy: {mode: global}", "")).ok();
    let id = shop.m1("ps -q").ok();
    reboot(&shop, "m1");
    assert!(wait_until(|| has_secret(&shop, "m1")), "{}", shop.m1("ps -a").stdout);
    assert_eq!(shop.m1("ps -q").ok(), id);
}

#[test]
fn up_right_after_a_reboot_starts_a_container_without_a_restart_policy() {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "0", "--no-swarm"]));
    shop.up("services: {db: {image: busybox, init: true, command: sleep 1000}}").ok();
    let id = shop.m1("ps -q").ok();

    reboot(&shop, "m1");
    shop.m1("up -d").ok();
    assert_eq!(shop.m1("ps -q").ok(), id);
}

#[test]
fn worker_is_reachable_with_a_new_address_and_a_narrow_link() {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "1", "--no-swarm"]));
    for node in ["m1", "w1"] {
        shop.lab(&["exec", node, "--", "ip", "link", "set", "eth0", "mtu", "1280"]).ok();
    }
    shop.m1("swarm init --advertise-addr 10.213.0.1").ok();
    shop.join("w1");
    shop.lab(&["kill", "w1"]).ok();
    shop.lab(&["exec", "w1", "--", "sh", "-c", "ip addr flush dev eth0 && ip addr add 10.213.0.44/24 dev eth0"]).ok();
    shop.lab(&["start", "w1"]).ok();
    shop.wait_for("m1", "node inspect -f '{{.Status.State}} {{.Status.Addr}}' w1", "ready 10.213.0.44");
    shop.up("
x-common: &common {image: busybox, init: true}
services:
  web:
    <<: *common
    command: sh -c 'head -c 200000 /dev/zero >/tmp/index.html; exec httpd -f -h /tmp'
    healthcheck: {test: 'timeout 2 wget -qO/dev/null web', interval: 1s, retries: 60}
    deploy: {placement: {constraints: [node.role == worker]}}
  client:
    <<: *common
    command: sleep 1000
    depends_on: {web: {condition: service_healthy}}
    deploy: {placement: {constraints: [node.role == manager]}}
")
        .ok();
    shop.wait_for("m1", "compose exec -T client sh -c 'timeout 5 wget -qO- web | wc -c'", "200000");
}

#[test]
fn cloned_node_is_refused() {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "2", "--no-swarm"]));
    shop.m1("swarm init --advertise-addr 10.213.0.1").ok();
    shop.join("w1");
    shop.lab(&["kill", "w2"]).ok();
    shop.shell("m1", "cd d/lab/lab; rm -r w2/cluster w2/agent; cp -a w1/cluster w1/agent w1/engine-id w2").ok();
    shop.lab(&["start", "w2"]).ok();
    shop.wait_for("w2", "info -f {{.Swarm.Error}}", "another machine is already connected");
    assert_eq!(shop.m1("node inspect -f '{{.Status.State}} {{.Status.Addr}}' w1").ok(), "ready 10.213.0.2\n");
}

#[test]
fn connections_to_a_dead_machine_are_reset() {
    let shop = ShopLab::new(1, 2);
    shop.up("
x-common: &common {image: busybox, init: true}
services:
  web:
    <<: *common
    command: nc -ll -p 80 -e cat
    deploy: {placement: {constraints: [node.role == worker]}}
  client:
    <<: *common
    command: sh -c 'while :; do while sleep 0.2; do echo line; done | nc web 80 >/tmp/got; test -s /tmp/got && echo reset; done'
    deploy: {placement: {constraints: [node.role == manager]}}
")
    .ok();
    shop.wait_for("m1", "compose exec -T client cat /tmp/got", "line");
    shop.lab(&["kill", &shop.node_of("shop_web")]).ok();
    shop.wait_for("m1", "logs shop-client-1", "reset");
}

#[test]
fn a_job_waits_for_the_only_node_with_its_image() {
    let shop = ShopLab::new(3, 0);
    shop.m1("swarm update --image-copies 1").ok();
    shop.at("m3", "import --change 'ENV ONLY=m3' root.tar trainer").ok();
    shop.at("m3", "job submit --hold --constraint node.hostname==m1 trainer echo trained").ok();
    shop.lab(&["kill", "m3"]).ok();
    shop.wait_until_down("m3");

    shop.m1("job release 1").ok();
    shop.wait_for("m1", "job show 1", "no other node could send its image");

    shop.lab(&["start", "m3"]).ok();
    shop.wait_for("m1", "job logs 1", "trained");
}

#[test]
fn a_task_stays_beside_its_database_while_only_the_daemon_is_away() {
    let shop = ShopLab::new(1, 1);
    shop.m1("node update --availability pause m1").ok();
    shop.up("services:
  db: {image: busybox, init: true, command: sh -c 'echo rows >/data/rows; exec httpd -f -h /data', volumes: ['data:/data']}
  api: {image: busybox, init: true, command: 'nc -ll -p 80 -e nc db 80', networks: [default, front]}
  web: {image: busybox, init: true, command: 'nc -ll -p 80 -e nc api 80', networks: [front], ports: ['8080:80']}
  apart: {image: busybox, init: true, command: sleep 1000, networks: [apart]}
networks: {apart: {}, front: {}}
volumes: {data: {x-hoist-move: on-drain}}")
        .ok();
    shop.m1("node update --availability active m1").ok();
    let page = || shop.shell("m1", "curl -sf -m 5 http://10.213.0.1:8080/rows").stdout;
    assert!(wait_until(|| page() == "rows\n"));

    shop.lab(&["kill", "--daemon", "w1"]).ok();
    assert!(wait_until(|| shop.nodes_of("shop_apart") == ["m1"]));
    shop.wait_for("m1", "service ps --no-trunc shop_web", "only there can it reach shop-db-1");
    assert_eq!(page(), "rows\n");

    shop.lab(&["kill", "w1"]).ok();
    assert!(wait_until(|| shop.nodes_of("shop_web") == ["m1"]));
}

/// Starts a project on `m1` alone, and only then a cluster.
fn project_from_before_the_cluster() -> ShopLab {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "3", "--workers", "0", "--no-swarm"]));
    shop.m1("backup target add offsite $PWD/offsite").ok();
    shop.up("
x-common: &common {image: busybox, init: true, restart: unless-stopped}
services:
  db: {<<: *common, command: httpd -f -h /data, volumes: ['data:/data'], x-hoist-backup: {to: offsite}}
  migrate: {image: busybox, command: sh -c 'echo migrated >>/data/rows', volumes: ['data:/data']}
  web:
    <<: *common
    command: sleep 1000
    scale: 2
    depends_on: {db: {condition: service_started}, migrate: {condition: service_completed_successfully}}
volumes: {data: {x-hoist-move: on-drain}}
")
        .ok();
    shop.m1("backup run shop").ok();

    shop.m1("swarm init --advertise-addr 10.213.0.1").ok();
    let token = shop.m1("swarm join-token -q manager").ok();
    for node in ["m2", "m3"] {
        shop.at(node, &format!("swarm join --token {} 10.213.0.1:2377", token.trim())).ok();
    }
    assert!(wait_until(|| shop.m1("node ls").ok().matches("Reachable").count() == 2));
    shop
}

fn wait_until_all_replicas_reach_the_database(shop: &ShopLab) {
    for index in [1, 2] {
        shop.wait_for("m2", &format!("compose exec -T --index {index} web timeout 2 wget -qO- db/rows"), "migrated");
    }
}

#[test]
fn a_project_from_before_the_cluster_stays_connected_when_its_node_is_drained() {
    let shop = project_from_before_the_cluster();

    shop.m1("node update --availability drain --wait m1").ok();

    shop.wait_for("m2", "network inspect -f {{.Driver}} shop_default", "overlay");
    wait_until_all_replicas_reach_the_database(&shop);
    assert_eq!(shop.at("m2", "compose exec -T db cat /data/rows").ok(), "migrated\n");
}

#[test]
fn a_project_from_before_the_cluster_stays_connected_and_can_be_deployed_when_its_node_is_lost() {
    let shop = project_from_before_the_cluster();
    let image = shop.m1("image inspect -f {{.Id}} busybox").ok();
    let has_copy = |node| shop.at(node, &format!("image inspect {}", image.trim())).code == 0;
    assert!(wait_until(|| has_copy("m2") || has_copy("m3")));

    shop.lab(&["kill", "m1"]).ok();
    shop.wait_for("m2", "node inspect -f {{.Status.State}} m1", "down");
    shop.at("m2", "backup restore shop_data --node m3").ok();

    wait_until_all_replicas_reach_the_database(&shop);
    shop.at("m2", "up -d").ok();
}
