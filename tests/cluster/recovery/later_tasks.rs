//! A node runs a task that is newer than the snapshot that is restored.

use crate::support::{
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
};

/// Checks that the service runs on its data once the node has got rid of the container of the later task.
fn the_service_runs_again_after(change: &str) {
    let shop = ShopLab::new(1, 1);
    shop.up(DATABASE_YAML).ok();
    let rows = shop.rows();
    shop.m1("swarm snapshot save --quiet snapshot >key").ok();

    shop.shell("m1", change).ok();
    shop.rows();
    let later = shop.at("w1", "ps -q").ok();

    shop.m1("swarm leave --force; hoist swarm snapshot restore --advertise-addr 10.213.0.1 snapshot <key").ok();
    assert!(wait_until(|| !shop.at("w1", "ps -aq").ok().contains(&later)));
    assert_eq!(shop.rows(), rows);
}

#[test]
fn a_service_that_was_stopped_and_started_since_runs_again() {
    the_service_runs_again_after("hoist compose stop; hoist compose start");
}

#[test]
fn a_service_that_was_recreated_since_runs_again() {
    the_service_runs_again_after("hoist up -d --force-recreate");
}
