//! Sessions that were started after the snapshot that is restored.

use super::wait_for_node;
use crate::support::{shop::ShopLab, wait_until};

/// Two paused workers, and a session that notes the node of each of its starts.
fn lab_with_pending_session() -> ShopLab {
    let shop = ShopLab::new(1, 2);
    shop.m1("node update --availability pause w1; hoist node update --availability pause w2").ok();

    let write = "sh -c 'echo $HOIST_NODE >>/starts; exec sleep 1000'";
    shop.m1(&format!("session create notes --constraint node.role==worker busybox {write}")).ok();
    shop
}

fn save(shop: &ShopLab, snapshot: &str) {
    shop.m1(&format!("swarm snapshot save --quiet {snapshot} >{snapshot}.key")).ok();
}

fn restore(shop: &ShopLab, snapshot: &str) {
    shop.m1("swarm leave --force").ok();
    shop.m1(&format!("swarm snapshot restore --advertise-addr 10.213.0.1 {snapshot} <{snapshot}.key")).ok();
    wait_for_node(shop, "w1 Ready");
}

#[track_caller]
fn start_on(shop: &ShopLab, node: &str, expected_starts: &str) {
    shop.m1(&format!("node update --availability active {node}; hoist session start notes")).ok();
    assert!(wait_until(|| shop.at(node, "exec $(hoist ps -q) cat /starts").stdout == expected_starts));
    shop.m1(&format!("node update --availability pause {node}")).ok();
}

#[track_caller]
fn wait_for_session(shop: &ShopLab, text: &str) {
    shop.wait_for("m1", "session ls --format '{{.State}} {{.Node}} {{.Reason}}'", text);
}

#[test]
fn a_session_keeps_what_it_has_written_since() {
    let shop = lab_with_pending_session();
    start_on(&shop, "w1", "w1\n");
    save(&shop, "running");
    shop.m1("session stop notes").ok();
    save(&shop, "stopped");

    start_on(&shop, "w2", "w1\nw2\n");
    restore(&shop, "running");
    wait_for_session(&shop, "stopped w2");
    start_on(&shop, "w1", "w1\nw2\nw1\n");
    assert!(wait_until(|| shop.at("w2", "ps -aq").ok().is_empty()));

    restore(&shop, "stopped");
    start_on(&shop, "w1", "w1\nw2\nw1\nw1\n");

    shop.m1("session rm --force notes").ok();
    assert!(wait_until(|| shop.at("w1", "ps -aq").ok().is_empty()));
}

#[test]
fn one_that_had_never_run_waits_for_its_files_instead_of_starting_empty() {
    let shop = lab_with_pending_session();
    save(&shop, "pending");
    start_on(&shop, "w2", "w2\n");

    shop.lab(&["kill", "w2"]).ok();
    restore(&shop, "pending");
    shop.m1("node update --availability active w1").ok();
    wait_for_session(&shop, "it may have files from before the recovery");

    shop.lab(&["start", "w2"]).ok();
    start_on(&shop, "w1", "w2\nw1\n");
}

#[test]
fn of_two_containers_with_different_files_neither_is_deleted() {
    let shop = lab_with_pending_session();
    let former_manager = shop.m1("info -f '{{.Swarm.NodeID}}'").ok();
    save(&shop, "pending");
    start_on(&shop, "w2", "w2\n");

    shop.lab(&["kill", "w2"]).ok();
    restore(&shop, "pending");
    shop.m1(&format!("node rm --force w2 {former_manager}")).ok();
    start_on(&shop, "w1", "w1\n");
    shop.m1("session stop notes").ok();
    start_on(&shop, "w1", "w1\nw1\n");

    shop.lab(&["kill", "w1"]).ok();
    shop.m1("swarm leave --force; hoist swarm snapshot restore --advertise-addr 10.213.0.1 pending <pending.key").ok();
    shop.lab(&["start", "w2"]).ok();
    wait_for_session(&shop, "pending w2");
    shop.lab(&["start", "w1"]).ok();
    wait_for_session(&shop, "pending w1");

    start_on(&shop, "w1", "w1\nw1\nw1\n");
    assert_eq!(shop.at("w2", "cp $(hoist ps -aq):/starts - | tar -xO").ok(), "w2\n");
}
