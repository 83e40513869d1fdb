//! A node runs a task that is newer than the snapshot that is restored.

use std::collections::BTreeSet;

use crate::support::{
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
};

const SERVERS: [&str; 4] = ["a", "b", "c", "d"];

fn restore_snapshot(shop: &ShopLab) {
    shop.m1("swarm leave --force; hoist swarm snapshot restore --advertise-addr 10.213.0.1 snapshot <key").ok();
}

/// Checks that the service runs on its data once the node has got rid of the container of the later task.
fn the_service_runs_again_after(change: &str) {
    let shop = ShopLab::new(1, 1);
    shop.up(DATABASE_YAML).ok();
    let rows = shop.rows();
    shop.m1("swarm snapshot save --quiet snapshot >key").ok();

    shop.shell("m1", change).ok();
    shop.rows();
    let later = shop.at("w1", "ps -q").ok();

    restore_snapshot(&shop);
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

/// The nodes register twice in quick succession after a restore, because they get new certificates.
#[test]
fn no_connection_goes_to_the_address_of_a_later_task() {
    let shop = ShopLab::new(1, 2);
    let server = "image: busybox, init: true, command: httpd -f -h /etc, deploy: {placement: {constraints: [node.role == worker]}}";
    let services = SERVERS.map(|name| format!("  {name}: {{{server}}}\n")).concat();
    shop.up(&format!("services:\n{services}")).ok();
    shop.m1("swarm snapshot save --quiet snapshot >key").ok();

    for _ in 0..3 {
        shop.m1("up -d --force-recreate").ok();
        let later = containers_of_workers(&shop);
        restore_snapshot(&shop);

        assert!(wait_until(|| {
            let now = containers_of_workers(&shop);
            now.len() == SERVERS.len() && now.is_disjoint(&later)
        }));
        assert!(wait_until(|| all_servers_reach_each_other(&shop)));
    }
}

fn containers_of_workers(shop: &ShopLab) -> BTreeSet<String> {
    let listed = ["w1", "w2"].map(|node| shop.at(node, "ps -q").ok()).concat();
    listed.lines().map(str::to_owned).collect()
}

/// Calls each name several times, as a service's addresses take turns.
fn all_servers_reach_each_other(shop: &ShopLab) -> bool {
    let names = SERVERS.join(" ");
    let calls = format!("for name in {names} {names} {names}; do timeout 2 nc $name 80 </dev/null; done");
    SERVERS.iter().all(|caller| shop.m1(&format!("compose exec -T {caller} sh -ec '{calls}'")).code == 0)
}
