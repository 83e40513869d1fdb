//! What starts after a power cut does not depend on how much the node had saved, or on a restart being due.

use std::{fs, path::PathBuf};

use serde_json::{Value, json};

use crate::support::{lab::TestLab, shop::ShopLab, wait_until};

/// The states that a node's disk can have for a task whose container has just started.
const SAVED_STATES: [&str; 5] = ["accepted", "preparing", "ready", "starting", "running"];

fn assignments_file(shop: &ShopLab, node: &str) -> PathBuf {
    shop.path().join(format!("d/lab/lab/{node}/agent/assignments.json"))
}

fn saved_assignments(shop: &ShopLab, node: &str) -> Value {
    fs::read(assignments_file(shop, node)).map(|bytes| serde_json::from_slice(&bytes).unwrap()).unwrap_or_default()
}

#[track_caller]
fn wait_until_saved(shop: &ShopLab, node: &str, state: &str) {
    assert!(wait_until(|| {
        let saved = saved_assignments(shop, node);
        let tasks = saved["tasks"].as_object().into_iter().flatten();
        tasks.filter(|(_, task)| task["status"]["state"] == state).count() == SAVED_STATES.len()
    }));
}

fn interrupted_lab() -> ShopLab {
    let shop = ShopLab::new(1, 1);
    let service = json!({
        "image": "busybox",
        "init": true,
        "restart": "always",
        "command": "sleep 1000",
        "volumes": ["input:/input:ro"],
        "deploy": {"placement": {"constraints": ["node.role == worker"]}},
    });
    interrupt(&shop, "w1", &service);
    shop
}

/// Runs a copy of the service for each of [`SAVED_STATES`], and cuts the power as if that state were the last one saved.
fn interrupt(shop: &ShopLab, node: &str, service: &Value) {
    let services: Value = SAVED_STATES.into_iter().map(|state| (state, service.clone())).collect();
    shop.at(node, "volume create input").ok();
    shop.up(&json!({"services": services, "volumes": {"input": {"external": true}}}).to_string()).ok();

    wait_until_saved(shop, node, "running");
    shop.lab(&["kill", node]).ok();

    let mut saved = saved_assignments(shop, node);
    for task in saved["tasks"].as_object_mut().unwrap().values_mut() {
        let state = task["service_name"].as_str().unwrap().replace("shop_", "");
        let has_container = !["accepted", "preparing"].contains(&state.as_str());
        let container = has_container.then_some(&task["status"]["container_id"]);
        task["status"] = json!({"state": state, "at": task["meta"]["created"], "container_id": container});
    }
    fs::write(assignments_file(shop, node), saved.to_string()).unwrap();
}

/// Makes the preparation of the tasks fail.
fn lose_volume(shop: &ShopLab) {
    fs::remove_dir_all(shop.path().join("d/lab/lab/w1/volumes/input")).unwrap();
}

/// Switches a machine on, and checks that it gives up its containers without starting one.
#[track_caller]
pub(super) fn assert_starts_nothing(shop: &ShopLab, node: &str) {
    let switched_on = shop.shell(node, "date +%s.%N").ok();
    shop.lab(&["start", node]).ok();
    assert!(wait_until(|| shop.at(node, "ps -q").ok().is_empty()));

    let starts = format!("events --since {} --until 0s --filter event=start", switched_on.trim());
    assert_eq!(shop.at(node, &starts).ok(), "");
}

#[test]
fn a_removed_node_gives_up_the_containers_that_it_cannot_prepare() {
    let shop = interrupted_lab();
    lose_volume(&shop);
    shop.m1("node rm --force w1").ok();
    assert_starts_nothing(&shop, "w1");
}

#[test]
fn a_rejected_task_leaves_no_restart_pending() {
    let shop = interrupted_lab();
    lose_volume(&shop);
    assert_starts_nothing(&shop, "w1");
}

#[test]
fn tasks_return_without_a_manager_whichever_state_was_saved() {
    let shop = interrupted_lab();
    shop.lab(&["kill", "m1"]).ok();

    shop.lab(&["start", "w1"]).ok();
    assert!(wait_until(|| shop.at("w1", "ps -q --filter status=running").ok().lines().count() == SAVED_STATES.len()));
}

#[test]
fn a_removed_node_does_not_make_up_for_a_restart_that_was_due() {
    let shop = ShopLab::new(1, 1);
    let crashing = "image: busybox, restart: always, network_mode: none, command: 'false'";
    let on_worker = "deploy: {placement: {constraints: [node.role == worker]}}";
    shop.up(&format!("services: {{app: {{{crashing}, {on_worker}}}}}"));
    // The pauses have grown to seconds by then.
    shop.wait_for("w1", "inspect -f '{{ge .RestartCount 6}} {{.State.Status}}' shop-app-1", "true restarting");

    shop.lab(&["kill", "w1"]).ok();
    shop.m1("node rm --force w1").ok();
    assert_starts_nothing(&shop, "w1");
}

#[test]
fn on_one_machine_a_service_without_a_restart_policy_does_not_run_twice() {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "0", "--no-swarm"]));
    interrupt(&shop, "m1", &json!({"image": "busybox", "init": true, "command": "sleep 1000"}));

    shop.lab(&["start", "m1"]).ok();
    wait_until_saved(&shop, "m1", "failed");
    assert_eq!(shop.m1("ps -q").ok(), "");
}
