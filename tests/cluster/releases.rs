//! Releases that fail, rollbacks, and what is kept of earlier releases.

use crate::support::{shop::ShopLab, wait_until};

const INSPECT_UPDATE_STATE: &str = "service inspect -f {{.UpdateStatus.State}} shop_web";

#[test]
fn a_release_that_restarts_in_place_is_rolled_back() {
    let shop = ShopLab::new(1, 1);
    let file = |command: &str| {
        format!(
            "services:
  web:
    image: busybox
    init: true
    restart: always
    command: sh -c '{command}'
    deploy: {{replicas: 2, update_config: {{monitor: 5s, failure_action: rollback}}}}"
        )
    };
    shop.up(&file("exec sleep 1000")).ok();
    shop.up(&file("sleep 1; echo out of memory; exit 3"));
    shop.wait_for("m1", INSPECT_UPDATE_STATE, "rollback_completed");
    shop.wait_for("m1", "service ls --format {{.Replicas}}", "2/2");
    shop.wait_for("m1", "service logs shop_web", "out of memory");

    shop.up(&file("exec sleep 1000")
        .replace("services:", "services:\n  crash: {image: busybox, restart: always, command: 'false'}"));
    shop.wait_for("m1", "service ls -f name=shop_crash --format {{.Replicas}}", "0/1");
}

#[test]
fn three_releases_are_kept_and_earlier_ones_are_collected() {
    let shop = ShopLab::new(1, 1);
    let file = "
services:
  web: {build: ., init: true, command: sleep 1000, secrets: [release], deploy: {placement: {constraints: [node.role == worker]}}}
secrets: {release: {file: release}}
";
    shop.m1("swarm update --task-history-limit 1").ok();
    shop.write("compose.yaml", file);
    shop.write("Dockerfile", "FROM busybox\nCOPY release /release\n");
    let release = |number: &str| {
        shop.write("release", number);
        shop.m1("up -d --build").ok();
        shop.m1("image inspect -f {{.Id}} shop-web").ok().trim().to_owned()
    };
    let images = ["0", "1", "2", "3"].map(release);
    for node in ["m1", "w1"] {
        assert!(
            wait_until(|| shop.at(node, &format!("image inspect {}", images[0])).code != 0),
            "{node} keeps release 0"
        );
        shop.at(node, "system prune -af").ok();
    }
    shop.m1("service rollback -q shop_web").ok();
    assert_eq!(shop.m1("compose exec -T web cat /release /run/secrets/release").ok(), "22");

    let tasks = shop.m1("service ps -q -f desired-state=running shop_web").ok();
    for node in ["m1", "w1"] {
        shop.at(node, "container prune -f").ok();
        shop.at(node, &format!("image rm -f {}", images[3])).ok();
    }
    assert!(shop.m1("service rollback -q shop_web").fails(1).contains("no node has its previous image"));
    assert_eq!(shop.m1("service ps -q -f desired-state=running shop_web").ok(), tasks);
}

#[test]
fn a_rejected_task_is_tried_on_another_node() {
    let shop = ShopLab::new(1, 2);
    shop.at("w1", "import root.tar other").ok();
    shop.at("w1", "run -d -p 8080:80 --init other sleep 1000").ok();
    // The broken node has the fewest tasks.
    shop.m1("service create -q --name other --constraint node.hostname==w2 --init busybox sleep 1000").ok();
    shop.up("
services:
  web:
    image: busybox
    init: true
    restart: always
    command: sleep 1000
    ports: [{target: 80, published: 8080, mode: host}]
    deploy: {placement: {constraints: [node.role == worker]}}
");
    assert_eq!(shop.node_of("shop_web"), "w2");
}

#[test]
fn a_paused_update_keeps_the_earlier_release_running() {
    let shop = ShopLab::new(1, 0);
    shop.m1(
        "service create -q --name web --replicas 2 --restart-delay 100ms --update-delay 1m --init busybox sleep 1000",
    )
    .ok();
    assert_ne!(shop.m1("service update -q --args false web").code, 0);
    shop.wait_for("m1", "service inspect -f {{.UpdateStatus.State}} web", "paused");
    let sleeping = || shop.shell("m1", "hoist ps --no-trunc --format '{{.ID}} {{.Command}}' | grep sleep").stdout;
    let before = sleeping();
    shop.m1(&format!("kill {}", before.split(' ').next().unwrap())).ok();
    assert!(wait_until(|| ![before.as_str(), ""].contains(&sleeping().as_str())));
}

#[test]
fn drain_starts_the_replacement_task_first() {
    let shop = ShopLab::new(1, 2);
    shop.m1("service create -q --name web --constraint node.role==worker --update-order start-first --init \
        --health-cmd 'test -e /up' --health-interval 200ms --health-start-period 1m --health-start-interval 200ms \
        busybox sh -c 'sleep 2; touch /up; exec sleep 1000'")
        .ok();
    let node = shop.node_of("web");
    shop.m1(&format!("node update --availability drain --wait {node}")).ok();
    let other = if node == "w1" { "w2" } else { "w1" };
    assert!(shop.at(other, "ps").ok().contains("(healthy)"));
}

#[test]
fn a_release_that_is_scaled_during_its_update_is_still_rolled_back() {
    let shop = ShopLab::new(1, 0);
    let file = "
services:
  web:
    image: busybox
    init: true
    restart: always
    command: sh -c 'until test -e /crash; do sleep 0.1; done; exit 3'
    environment: {RELEASE: good}
    deploy: {update_config: {monitor: 10m, failure_action: rollback}}
";
    shop.up(file).ok();
    shop.up(&file.replace("good", "broken")).ok();
    shop.m1("service scale -d shop_web=2").ok();

    shop.m1("exec -d shop-web-1 touch /crash").ok();
    shop.wait_for("m1", "compose exec -T --index 2 web env", "RELEASE=good");
}

#[test]
fn a_container_starts_again_after_its_first_task_has_left_the_history() {
    let shop = ShopLab::new(1, 0);
    shop.m1("swarm update --task-history-limit 1").ok();
    let file = "
services:
  migrate: {image: busybox, command: 'true'}
  web:
    image: busybox
    init: true
    command: httpd -f -h /etc
    depends_on: {migrate: {condition: service_completed_successfully}}
    x-hoist-route: shop.test:80
    x-hoist-scale: {idle: 2s}
";
    shop.up(file).ok();
    let containers = shop.m1("ps -aq").ok();

    for _ in 0..3 {
        assert!(wait_until(|| shop.m1("ps -q").ok().is_empty()));
        shop.shell("m1", "curl -sf -m 50 -H 'Host: shop.test' http://10.213.0.1/passwd | grep root").ok();
        shop.up(file).ok();
    }
    assert_eq!(shop.m1("ps -aq").ok(), containers);
}
