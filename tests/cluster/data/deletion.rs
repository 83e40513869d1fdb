//! A deletion happens during its command or not at all.

use std::{
    fs,
    process::{Child, Stdio},
};

use hoist_proto::spec::VolumeStep;

use crate::support::{HOIST, shop::ShopLab, wait_until};

/// Its first start writes its host name into both volumes. While `/slow` exists, it does not stop.
const YAML: &str = r#"
services:
  db:
    image: busybox
    stop_grace_period: 5m
    command:
      - sh
      - -c
      - |
        trap 'echo stopping; while test -e /slow; do sleep 0.1; done; exit' TERM
        for place in named anonymous; do test -e /$$place/rows || hostname >/$$place/rows; done
        touch /ready
        sleep 1000 & wait
    healthcheck: {test: [CMD, test, -e, /ready], interval: 100ms}
    volumes: ['data:/named', /anonymous]
    deploy: {placement: {constraints: [node.hostname == w1]}}
volumes: {data: {}}
"#;

#[derive(Debug, PartialEq)]
struct Rows {
    named: String,
    anonymous: String,
}

fn up(shop: &ShopLab, file: &str) -> Rows {
    shop.write("compose.yaml", file);
    shop.m1("up -d --wait").ok();
    let read = |place| shop.m1(&format!("compose exec -T db cat /{place}/rows")).ok();
    Rows { named: read("named"), anonymous: read("anonymous") }
}

fn spawn_compose(shop: &ShopLab, manager: &str, words: &[&str]) -> Child {
    let mut command = shop.command(HOIST);
    command.args(["-c", &format!("lab-{manager}"), "compose"]).args(words).env("COMPOSE_PROJECT_NAME", "shop");
    command.stderr(Stdio::null()).spawn().unwrap()
}

fn log_of(shop: &ShopLab, node: &str) -> String {
    fs::read_to_string(shop.path().join(format!("r/lab/lab/{node}/daemon.log"))).unwrap()
}

/// Starts a command of `compose`, and returns while the database is stopping.
fn begin_removal(shop: &ShopLab, manager: &str, words: &[&str]) -> Child {
    shop.at("w1", "exec shop-db-1 touch /slow").ok();
    let child = spawn_compose(shop, manager, words);
    shop.wait_for("w1", "logs shop-db-1", "stopping");
    child
}

/// Returns how often a manager has noticed that a client is gone.
fn interruptions(shop: &ShopLab) -> usize {
    ["m1", "m2"].map(|node| log_of(shop, node)).concat().matches("no more volumes are deleted").count()
}

fn let_the_database_stop(shop: &ShopLab) {
    // The container may end before this command does.
    shop.at("w1", "exec shop-db-1 rm /slow");
    wait_for_removal(shop);
}

fn wait_for_removal(shop: &ShopLab) {
    assert!(wait_until(|| shop.at("w1", "ps -aq").ok().is_empty()));
    assert!(wait_until(|| shop.m1("compose ps -aq").code == 0 && shop.m1("service ls -q").stdout.is_empty()));

    // Lists hide a service as soon as it is to be removed. It is gone when its node's report has arrived.
    assert!(wait_until(|| shop.m1("up --dry-run").code == 0));
}

/// Runs `down -v`, which must succeed, and returns its messages.
fn down(shop: &ShopLab) -> String {
    shop.m1("down -v -t 0 2>&1").ok()
}

/// Runs `down -v` while the worker's daemon is frozen, and returns its error.
fn down_while_the_worker_hangs(shop: &ShopLab) -> String {
    shop.signal_daemon("w1", "STOP");
    let output = shop.m1("down -v");
    shop.signal_daemon("w1", "CONT");

    shop.wait_for("m1", "node ls --format '{{.Hostname}} {{.Status}}'", "w1 Ready");
    wait_for_removal(shop);
    output.fails(1)
}

#[test]
fn an_interrupted_command_deletes_nothing_later() {
    let shop = ShopLab::new(2, 1);
    let rows = up(&shop, YAML);

    for (manager, words) in [("m1", ["down", "-v"]), ("m2", ["down", "-v"]), ("m1", ["rm", "-fsv"])] {
        let mut command = begin_removal(&shop, manager, &words);
        let before = interruptions(&shop);
        command.kill().unwrap();
        command.wait().unwrap();
        assert!(wait_until(|| interruptions(&shop) > before));

        let_the_database_stop(&shop);
        assert_eq!(up(&shop, YAML), rows, "{words:?} on {manager}");
    }
}

#[test]
fn a_command_that_has_failed_with_its_leader_deletes_nothing_later() {
    let shop = ShopLab::new(1, 1);
    let rows = up(&shop, YAML);

    let mut command = begin_removal(&shop, "m1", &["down", "-v"]);
    shop.lab(&["kill", "m1"]).ok();
    assert!(!command.wait().unwrap().success());
    shop.lab(&["start", "m1"]).ok();

    let_the_database_stop(&shop);
    assert_eq!(up(&shop, YAML), rows);
}

#[test]
fn a_node_that_hangs_with_its_containers_deletes_nothing_later() {
    let shop = ShopLab::new(1, 1);
    let rows = up(&shop, YAML);

    let error = down_while_the_worker_hangs(&shop);
    assert_eq!(up(&shop, YAML), rows);
    assert!(error.contains("shop_data is kept") && error.contains("/anonymous is kept"), "{error}");
}

#[test]
fn a_node_that_hangs_after_the_order_was_sent_deletes_nothing_until_it_is_repeated() {
    let shop = ShopLab::new(1, 1);
    let rows = up(&shop, YAML);
    shop.m1("down").ok();

    assert!(down_while_the_worker_hangs(&shop).contains("node w1"));
    assert_eq!(shop.at("w1", "volume ls --deleted -q").ok(), "");

    assert!(down(&shop).contains("shop_data  Removed"));
    assert_ne!(up(&shop, YAML).named, rows.named);
}

#[test]
fn a_volume_that_its_node_has_kept_stays_with_the_project() {
    let shop = ShopLab::new(1, 1);
    let rows = up(&shop, YAML);
    shop.shell("w1", "hoist import root.tar tools; hoist create --name user -v shop_data:/data tools true").ok();
    // The scheduler would now prefer the other node.
    shop.m1("service create --name load --replicas 3 --constraint node.hostname==w1 --init busybox sleep 1000").ok();

    assert!(down(&shop).contains("shop_data  Kept"));
    let renamed = YAML.replace("node.hostname == w1", "").replace("  db:", "  store:");
    shop.up(&renamed).ok();
    assert_eq!(shop.m1("compose exec -T store cat /named/rows").ok(), rows.named);

    assert!(down(&shop).contains("shop_data  Kept"));
    shop.at("w1", "rm user").ok();
    assert!(down(&shop).contains("shop_data  Removed"));
}

#[test]
fn a_repeated_command_deletes_what_was_left_with_the_last_leader() {
    let shop = ShopLab::new(1, 1);
    let rows = up(&shop, YAML);
    shop.m1("down").ok();

    shop.signal_daemon("w1", "STOP");
    let mut command = spawn_compose(&shop, "m1", &["down", "-v"]);
    let is_ordered = wait_until(|| log_of(&shop, "m1").contains("remove volume shop_data"));
    shop.lab(&["kill", "m1"]).ok();
    shop.signal_daemon("w1", "CONT");
    assert!(!command.wait().unwrap().success() && is_ordered);

    shop.lab(&["start", "m1"]).ok();
    shop.m1("service create -d --name probe --constraint node.hostname==w1 --init busybox sleep 1000").ok();
    shop.wait_for("w1", "ps", "probe");

    assert!(down(&shop).contains("shop_data  Removed"));
    assert_ne!(up(&shop, YAML).named, rows.named);
}

#[test]
fn no_command_passes_over_an_anonymous_volume_that_it_cannot_delete() {
    let shop = ShopLab::new(1, 1);
    let file = YAML.replace("data:/named", "/named");
    let rows = up(&shop, &file);

    shop.lab(&["cut", "w1"]).ok();
    shop.wait_until_down("w1");
    for command in ["compose rm -fsv", "down -v", "down -v"] {
        let error = shop.m1(command).fails(1);
        assert!(error.contains("anonymous volume") && error.contains("node w1, which is down"), "{error}");
    }

    shop.lab(&["heal"]).ok();
    wait_for_removal(&shop);
    assert!(shop.m1("compose rm -fsv 2>&1").ok().contains("to delete it: hoist down -v db"));
    shop.m1("down -v db").ok();
    assert_ne!(up(&shop, &file).anonymous, rows.anonymous);
}

#[test]
fn an_anonymous_volume_without_a_container_is_deleted_only_while_the_command_waits() {
    let shop = ShopLab::new(1, 1);
    let file = YAML.replace("data:/named", "/named");
    up(&shop, &file);
    let service = shop.m1("service inspect --format {{.ID}} shop_db").ok();

    shop.up(&file.replace("  db:", "  store:").replace("['/named', /anonymous]", "[]")).ok();
    shop.m1("up -d --remove-orphans").ok();
    let volumes = shop.at("w1", "volume ls -q").ok();
    assert_eq!(volumes.lines().count(), 2);

    // This is how the request of a command that has long failed reaches a node.
    let step = VolumeStep::ReleaseAnonymous {
        services: vec![service.trim().parse().unwrap()],
        deletes: true,
        needs_confirmation: true,
    };
    shop.write("step.json", &serde_json::to_string(&step).unwrap());
    let host = shop.m1("context inspect --format {{.Endpoints.docker.Host}} lab-w1").ok();
    let socket = host.trim().trim_start_matches("unix://");
    let request = format!("curl -s --unix-socket {socket} --json @step.json http://hoist/hoist/v1/volumes/step");
    assert!(shop.shell("w1", &request).ok().contains("no manager has confirmed"));

    shop.write("compose.yaml", &file);
    shop.signal_daemon("w1", "STOP");
    let output = shop.m1("down -v db");
    shop.signal_daemon("w1", "CONT");
    assert!(output.fails(1).contains("node w1"));

    shop.m1("service create -d --name probe --constraint node.hostname==w1 --init busybox sleep 1000").ok();
    shop.wait_for("w1", "ps", "probe");
    assert_eq!(shop.at("w1", "volume ls -q").ok(), volumes);

    shop.m1("down -v db").ok();
    assert_eq!(shop.at("w1", "volume ls -q").ok(), "");
}

#[test]
fn a_volume_of_a_slot_that_was_brought_back_can_be_deleted_again() {
    let shop = ShopLab::new(1, 1);
    let file = YAML.replace("{data: {}}", "{data: {name: 'slot-{{.Task.Slot}}'}}");
    let rows = up(&shop, &file);

    down(&shop);
    shop.m1("volume undelete slot-1").ok();
    assert_eq!(up(&shop, &file).named, rows.named);

    assert!(down(&shop).contains("slot-1  Removed"));
    assert_ne!(up(&shop, &file).named, rows.named);
}
