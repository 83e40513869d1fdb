//! Recovery from lost, outdated and damaged machines.

mod files;
mod guide;
mod interrupted;
mod later_tasks;
mod outdated;
mod restored_data;
mod sessions;

use std::fs;

use crate::support::shop::ShopLab;

/// Waits until `m1` lists a node with this name, state and state as a manager.
#[track_caller]
fn wait_for_node(shop: &ShopLab, line: &str) {
    shop.wait_for("m1", "node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'", line);
}

/// Starts an empty machine at the address of this one.
fn replace_disk(shop: &ShopLab, node: &str) {
    shop.lab(&["kill", node]).ok();
    fs::rename(shop.data_root(node), shop.path().join("lost disk")).unwrap();
    fs::create_dir(shop.data_root(node)).unwrap();
    shop.lab(&["start", node]).ok();
}
