//! Machines that return with an outdated state, an old certificate or another address.

use super::{guide::join_again, interrupted::assert_starts_nothing, replace_disk, wait_for_node};
use crate::support::{
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
};

fn release(number: u32) -> String {
    let pinned = DATABASE_YAML.replace("node.role == worker", "node.hostname == w1");
    pinned.replace("init: true", &format!("init: true\n    environment: {{RELEASE: {number}}}"))
}

fn serving_database() -> String {
    DATABASE_YAML.replace("exec sleep 1000'", "exec httpd -f -h /data'\n    ports: ['8080:80']")
}

fn fetch_through_m1(shop: &ShopLab, file: &str) -> String {
    shop.shell("m1", &format!("curl -s -m 1 --noproxy '*' http://10.213.0.1:8080/{file}")).stdout
}

/// Lets two of three managers come back as a majority of their own, after `recover` has replaced them.
fn former_managers_give_no_orders(recover: impl Fn(&ShopLab)) {
    let shop = ShopLab::new(3, 1);
    shop.up(&release(1)).ok();
    let rows = shop.rows();
    shop.m1("swarm snapshot save --quiet snapshot >key").ok();
    shop.lab(&["kill", "m2", "m3"]).ok();

    recover(&shop);
    wait_for_node(&shop, "w1 Ready");
    shop.up(&release(2)).ok();
    let container = shop.at("w1", "ps -q").ok();

    // Each election raises their term.
    shop.lab(&["cut", "m2", "m3"]).ok();
    for _ in 0..3 {
        shop.lab(&["stop", "m2", "m3"]).ok();
        shop.lab(&["start", "m2", "m3"]).ok();
        assert!(wait_until(|| shop.at("m2", "node update --availability drain w1").code == 0));
    }
    shop.lab(&["heal"]).ok();

    for node in ["m2", "m3"] {
        wait_for_node(&shop, &format!("{node} Ready \n"));
        assert_eq!(shop.at(node, "info -f '{{.Swarm.ControlAvailable}}'").ok(), "false\n");
    }
    shop.m1("node promote m2 m3").ok();
    wait_for_node(&shop, "m2 Ready Reachable\nm3 Ready Reachable");

    shop.lab(&["stop", "m1"]).ok();
    shop.lab(&["start", "m1"]).ok();
    wait_for_node(&shop, "w1 Ready");
    assert_eq!((shop.at("w1", "ps -q").ok(), shop.rows()), (container, rows));
}

#[test]
fn managers_that_a_forced_cluster_has_replaced_become_workers() {
    former_managers_give_no_orders(|shop| drop(shop.m1("swarm init --force-new-cluster").ok()));
}

#[test]
fn managers_that_a_snapshot_has_replaced_become_workers() {
    former_managers_give_no_orders(|shop| {
        replace_disk(shop, "m1");
        shop.shell("m1", "hoist import root.tar busybox; hoist swarm snapshot restore snapshot <key").ok();
    });
}

#[test]
fn a_job_that_waited_in_a_snapshot_is_held() {
    let shop = ShopLab::new(1, 0);
    shop.m1("node update --availability pause m1").ok();
    shop.shell("m1", "hoist job submit busybox true; hoist swarm snapshot save --quiet snapshot >key").ok();

    replace_disk(&shop, "m1");
    let restored = shop.shell("m1", "hoist import root.tar busybox; hoist swarm snapshot restore snapshot <key");
    assert!(restored.stderr.contains("hoist job release 1"), "{restored:?}");

    // Earlier releases could leave this mark of an unfinished restore behind.
    shop.lab(&["stop", "m1"]).ok();
    shop.shell("m1", r#"sed -i '1s/{/{"restoring":true,/' d/lab/lab/m1/cluster/node.json"#).ok();
    shop.lab(&["start", "m1"]).ok();
    shop.wait_for("m1", "job ls", "held");
}

fn single_writer_on(node: &str) -> String {
    let deploy = format!("labels: {{hoist.exclusive: 'true'}}, placement: {{constraints: [node.hostname == {node}]}}");
    format!(
        "services: {{db: {{image: busybox, init: true, restart: always, command: sleep 1000, deploy: {{{deploy}}}}}}}"
    )
}

#[test]
fn a_single_writer_waits_for_the_nodes_to_which_it_may_have_moved_after_a_snapshot() {
    let shop = ShopLab::new(1, 2);
    let former_manager = shop.m1("info -f '{{.Swarm.NodeID}}'").ok();
    shop.up(&single_writer_on("w1")).ok();
    shop.m1("swarm snapshot save --quiet snapshot >key").ok();
    shop.up(&single_writer_on("w2")).ok();

    shop.lab(&["cut", "w2"]).ok();
    replace_disk(&shop, "m1");
    shop.shell("m1", &format!("hoist swarm snapshot restore snapshot <key; hoist node rm {former_manager}")).ok();
    shop.wait_for("m1", "service ps --no-trunc shop_db", "before the recovery on node w2");
    assert_eq!(shop.at("w1", "ps -q").ok(), "");

    shop.lab(&["heal"]).ok();
    shop.wait_for("w1", "ps", "shop-db-1");
    assert_eq!(shop.at("w2", "ps -q").ok(), "");
}

#[test]
fn a_single_writer_also_waits_if_the_forced_manager_has_missed_its_move() {
    let shop = ShopLab::new(3, 2);
    shop.up(&single_writer_on("w1")).ok();
    shop.wait_for("m3", "service ps shop_db", "Running");
    shop.lab(&["stop", "m3"]).ok();
    shop.up(&single_writer_on("w2")).ok();

    shop.lab(&["cut", "w2"]).ok();
    shop.lab(&["kill", "m1", "m2"]).ok();
    shop.lab(&["start", "m3"]).ok();
    shop.at("m3", "swarm init --force-new-cluster && hoist node rm m1 m2").ok();
    shop.wait_for("m3", "service ps --no-trunc shop_db", "before the recovery on node w2");
    assert_eq!(shop.at("w1", "ps -q").ok(), "");

    shop.lab(&["heal"]).ok();
    shop.wait_for("w1", "ps", "shop-db-1");
    assert_eq!(shop.at("w2", "ps -q").ok(), "");
}

#[test]
fn of_two_forced_managers_the_earlier_one_joins_again() {
    let shop = ShopLab::new(3, 1);
    shop.up(&release(1)).ok();
    let rows = shop.rows();

    shop.lab(&["kill", "m3"]).ok();
    shop.lab(&["cut", "m2"]).ok();
    for manager in ["m2", "m1"] {
        shop.at(manager, "swarm init --force-new-cluster").ok();
    }
    shop.at("m2", "service rm shop_db").ok();
    wait_for_node(&shop, "w1 Ready");
    shop.up(&release(2)).ok();
    let container = shop.at("w1", "ps -q").ok();

    shop.lab(&["heal"]).ok();
    shop.lab(&["stop", "m1", "w1"]).ok();
    shop.lab(&["start", "w1", "m1"]).ok();
    wait_for_node(&shop, "w1 Ready");

    join_again(&shop, "m2", "manager");
    wait_for_node(&shop, "m2 Ready Reachable");
    assert_eq!((shop.at("w1", "ps -q").ok(), shop.rows()), (container, rows));
}

/// Gives `clone` a copy of a machine's disk, and leaves it switched off.
fn clone_disk(shop: &ShopLab, original: &str, clone: &str) {
    shop.lab(&["kill", original, clone]).ok();
    shop.shell("m1", &format!("cd d/lab/lab; rm -r {clone}; cp -ax {original} {clone}")).ok();
    shop.wait_until_down(original);
    shop.lab(&["start", original]).ok();
    wait_for_node(shop, &format!("{original} Ready"));
}

#[test]
fn the_clone_of_a_manager_leaves_without_its_original() {
    let shop = ShopLab::new(3, 1);
    clone_disk(&shop, "m3", "w1");
    shop.lab(&["start", "w1"]).ok();
    shop.wait_for("w1", "info -f '{{.Swarm.Error}}'", "swarm leave");

    join_again(&shop, "w1", "worker");
    wait_for_node(&shop, "w1 Ready");
    wait_for_node(&shop, "m3 Ready Reachable");
}

#[test]
fn an_old_copy_of_a_disk_does_not_take_the_place_of_its_original() {
    let shop = ShopLab::new(1, 2);
    shop.up(&release(1)).ok();
    shop.rows();
    clone_disk(&shop, "w1", "w2");
    assert!(wait_until(|| shop.shell("m1", "echo later | hoist compose exec -T db tee /data/rows").code == 0));

    // The count is reported after it is stored, so it has to rise twice.
    for _ in 0..2 {
        let age = || std::fs::read(shop.path().join("d/lab/lab/w1/cluster/disk-age")).ok();
        let before = age();
        assert!(wait_until(|| age() != before));
    }
    shop.lab(&["kill", "w1"]).ok();
    shop.wait_until_down("w1");

    assert_starts_nothing(&shop, "w2");
    shop.wait_for("w2", "info -f '{{.Swarm.Error}}'", "old copy");
    shop.lab(&["start", "w1"]).ok();
    assert_eq!([shop.rows(), shop.at("w2", "ps -q").ok()], ["later\n", ""]);
}

#[test]
fn a_rotation_waits_for_a_node_that_is_off() {
    let shop = ShopLab::new(1, 1);
    let root = shop.m1("swarm ca").ok();
    shop.lab(&["kill", "w1"]).ok();
    shop.wait_until_down("w1");

    shop.m1("swarm ca --rotate --detach").ok();
    shop.lab(&["stop", "m1"]).ok();
    shop.lab(&["start", "m1"]).ok();
    wait_for_node(&shop, "m1 Ready Leader");
    assert_eq!(shop.m1("info -f '{{.Swarm.Cluster.RootRotationInProgress}}'").ok(), "true\n");

    shop.lab(&["start", "w1"]).ok();
    shop.wait_for("m1", "info -f '{{.Swarm.Cluster.RootRotationInProgress}}'", "false");
    wait_for_node(&shop, "w1 Ready");
    assert_ne!(shop.m1("swarm ca").ok(), root);
}

#[test]
fn a_machine_that_joins_again_at_once_keeps_its_labels_and_gets_requests() {
    let shop = ShopLab::new(1, 1);
    shop.m1("node update --label-add disk=fast w1").ok();
    shop.up(&serving_database().replace("node.role == worker", "node.labels.disk == fast")).ok();
    let rows = shop.rows();

    // It depends on timing whether the machine still has the networks of its former node.
    for _ in 0..8 {
        join_again(&shop, "w1", "worker");
        assert!(wait_until(|| fetch_through_m1(&shop, "rows") == rows));
    }
}

#[test]
fn requests_follow_a_node_to_its_new_address() {
    let shop = ShopLab::new(1, 1);
    shop.up(&serving_database()).ok();
    let rows = shop.rows();

    for address in ["10.213.0.44", "10.213.0.2"] {
        shop.change_address("w1", address);
        shop.wait_for("m1", "node inspect -f '{{.Status.Addr}}' w1", address);
        assert!(wait_until(|| fetch_through_m1(&shop, "rows") == rows));
    }
}

#[test]
fn without_a_majority_published_ports_leave_out_dead_machines() {
    let shop = ShopLab::new(3, 0);
    let web = "image: busybox, init: true, command: httpd -f -h /etc, ports: ['8080:80'], deploy: {mode: global}";
    shop.up(&format!("services: {{web: {{{web}}}}}")).ok();
    let answers = || (0..12).map(|_| fetch_through_m1(&shop, "hostname"));
    assert!(wait_until(
        || answers().filter(|name| !name.is_empty()).collect::<std::collections::BTreeSet<_>>().len() == 3
    ));

    shop.lab(&["kill", "m2", "m3"]).ok();
    assert!(wait_until(|| answers().all(|name| !name.is_empty())));
    assert!(wait_until(|| shop.m1("info -f '{{.Swarm.Error}}'").ok() != "\n"));
}
