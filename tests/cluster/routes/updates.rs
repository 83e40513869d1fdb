//! Updates under load, services that sleep, and scaling by requests.

use super::{
    curl,
    load::{assert_no_request_failed, start_wrk},
    received, site,
};
use crate::support::{shop::ShopLab, wait_until};

const REPLICAS: &str = "service ls --format {{.Replicas}}";

/// Replaces the tasks several times while requests that take a second are open at all of them.
fn update_under_load(deploy: &str) {
    let shop = ShopLab::new(1, 1);
    let release = |number: usize| {
        let environment = format!("environment: {{RELEASE: {number}, START_DELAY: 0.5}}");
        shop.write(
            "compose.yaml",
            &format!("services:\n{}", site("web", &["x-hoist-route: shop.test:8000", &environment, deploy])),
        );
        shop.m1("up -d --wait").ok();
        assert_eq!(received(&shop, 2, "http://shop.test/")["release"], number.to_string());
    };
    release(0);
    let wrk = start_wrk(&shop, "10", "/sleep/1");
    (1..=4).for_each(release);
    assert_no_request_failed(&shop, wrk);
}

#[test]
fn no_request_fails_while_two_replicas_are_replaced() {
    update_under_load("deploy: {replicas: 2, update_config: {order: start-first, monitor: 0s}}");
}

#[test]
fn no_request_fails_while_a_single_replica_is_stopped_first() {
    update_under_load(
        "deploy: {update_config: {order: stop-first, monitor: 0s}, placement: {constraints: [node.role == worker]}}",
    );
}

#[test]
fn an_idle_service_sleeps_and_requests_wake_one_task() {
    let shop = ShopLab::new(1, 1);
    shop.write(
        "compose.yaml",
        &format!("services:\n{}", site("web", &["x-hoist-route: shop.test:8000", "x-hoist-scale: {idle: 2s}"])),
    );
    shop.m1("up -d --wait").ok();
    shop.wait_for("m1", "route ls --format {{.Ready}}", "asleep");
    assert!(wait_until(|| ["m1", "w1"].iter().all(|node| shop.at(node, "ps -q").ok().is_empty())));

    let answers = curl(&shop, 2, "-Z --parallel-immediate --parallel-max 100 'http://shop.test/sleep/0/[1-100]'").ok();
    let tasks: Vec<&str> =
        answers.split("{\"task\": ").skip(1).map(|answer| answer.split(',').next().unwrap()).collect();
    assert!(tasks.len() == 100 && tasks.iter().all(|task| *task == tasks[0]), "{answers}");

    shop.wait_for("m1", REPLICAS, "0/0");
    let mut stream = start_wrk(&shop, "1", "/sleep/100");
    shop.wait_for("m1", REPLICAS, "1/1");
    std::thread::sleep(std::time::Duration::from_secs(4));
    assert_eq!(shop.m1(REPLICAS).ok(), "1/1\n");
    stream.0.kill().unwrap();
    shop.wait_for("m1", REPLICAS, "0/0");
}

#[test]
fn open_requests_add_replicas() {
    let shop = ShopLab::new(1, 0);
    let lines = ["x-hoist-route: shop.test:8000", "x-hoist-scale: {max: 8, requests: 5}"];
    shop.write("compose.yaml", &format!("services:\n{}", site("web", &lines)));
    shop.m1("up -d --wait").ok();
    let _load = start_wrk(&shop, "15", "/sleep/1");
    shop.wait_for("m1", REPLICAS, "3/3");
}

#[test]
fn routes_are_served_after_a_reboot_without_a_manager_and_past_a_lost_node() {
    let shop = ShopLab::new(1, 2);
    let deploy = "deploy: {mode: global, placement: {constraints: [node.role == worker]}}";
    shop.write(
        "compose.yaml",
        &format!("services:\n{}", site("web", &["x-hoist-route: shop.localhost:8000", "restart: always", deploy])),
    );
    shop.m1("up -d --wait").ok();
    assert!(wait_until(|| shop.path().join("d/lab/lab/w1/agent/routes").exists()));
    assert_eq!(shop.shell("m1", "grep -l 'PRIVATE KEY' d/lab/lab/w1/agent/routes").stdout, "");
    shop.lab(&["kill", "w2"]).ok();
    (0..4).for_each(|_| drop(received(&shop, 1, "http://shop.localhost/")));
    shop.wait_until_down("w2");
    shop.lab(&["kill", "m1", "w1"]).ok();
    shop.lab(&["start", "w1"]).ok();
    assert!(wait_until(|| curl(&shop, 2, "-kf https://shop.localhost/").code == 0));
}
