//! A task that has ended leaves no container for the restart policy to start, whenever its machine lost power.

use std::fs;

use serde_json::{Value, json};

use crate::support::{shop::ShopLab, wait_until};

/// The states that a node's disk can have for a task whose container has just started.
const SAVED_STATES: [&str; 5] = ["accepted", "preparing", "ready", "starting", "running"];

/// Runs a service on `w1` for each of [`SAVED_STATES`], and cuts its power as if that state were the last one saved.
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
    let services: Value = SAVED_STATES.into_iter().map(|state| (state, service.clone())).collect();
    shop.at("w1", "volume create input").ok();
    shop.up(&json!({"services": services, "volumes": {"input": {"external": true}}}).to_string()).ok();

    let file = shop.path().join("d/lab/lab/w1/agent/assignments.json");
    let read = || serde_json::from_slice::<Value>(&fs::read(&file).unwrap()).unwrap();
    let is_running = |task: &Value| task["status"]["state"] == "running";
    assert!(wait_until(|| read()["tasks"].as_object().unwrap().values().all(is_running)));
    shop.lab(&["kill", "w1"]).ok();

    let mut saved = read();
    for task in saved["tasks"].as_object_mut().unwrap().values_mut() {
        let state = task["service_name"].as_str().unwrap().replace("shop_", "");
        let has_container = !["accepted", "preparing"].contains(&state.as_str());
        let container = has_container.then_some(&task["status"]["container_id"]);
        task["status"] = json!({"state": state, "at": task["meta"]["created"], "container_id": container});
    }
    fs::write(&file, saved.to_string()).unwrap();
    shop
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
