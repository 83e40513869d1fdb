//! Which copy counts after data was restored on, or moved to, a second machine.

use super::{guide::join_again, wait_for_node};
use crate::support::{
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
};

/// A database on `w1` with a backup, and an idle `w2`.
fn backed_up(mounts: &str) -> ShopLab {
    let shop = ShopLab::new(1, 2);
    shop.m1("backup target add offsite $PWD/offsite >offsite.key; hoist node update --availability pause w2").ok();

    let file = DATABASE_YAML.replace("'data:/data'", mounts).replace("{data: {}}", "{data: {}, cache: {}}");
    shop.up(&format!("{file}x-hoist-backup: {{to: offsite, exclude: [/cache]}}")).ok();
    shop.rows();
    shop.m1("backup run shop_db; hoist node update --availability active w2").ok();
    shop
}

/// Returns the restore's warnings.
fn restore_on_w2(shop: &ShopLab) -> String {
    shop.lab(&["kill", "w1"]).ok();
    shop.wait_until_down("w1");
    shop.m1("backup restore shop_db --node w2 2>&1").ok()
}

fn restore_snapshot(shop: &ShopLab) {
    shop.m1("swarm leave --force; hoist swarm snapshot restore --advertise-addr 10.213.0.1 snapshot <key").ok();
}

fn write_later_rows(shop: &ShopLab) {
    assert!(wait_until(|| shop.shell("m1", "echo later | hoist compose exec -T db tee /data/rows").code == 0));
}

/// Brings the database back on its former data, until `return_of_w2` shows the managers that it was restored since.
fn a_restore_outlasts_an_older_snapshot(mounts: &str, return_of_w2: impl Fn(&ShopLab)) {
    let shop = backed_up(mounts);
    let first_rows = shop.rows();
    shop.m1("swarm snapshot save --quiet snapshot >key").ok();
    restore_on_w2(&shop);
    write_later_rows(&shop);

    shop.lab(&["cut", "w2"]).ok();
    restore_snapshot(&shop);
    shop.lab(&["start", "w1"]).ok();
    assert_eq!(shop.rows(), first_rows);
    shop.m1("backup run shop_db").ok();

    return_of_w2(&shop);
    assert!(wait_until(|| shop.rows() == "later\n"));
    assert_eq!(shop.at("w1", "ps -q").ok(), "");
    assert_eq!(shop.shell("m1", "cat d/lab/lab/w1/volumes/*/_data/rows").ok(), first_rows);

    assert_backup_is_doubted_until_the_next(&shop);
}

fn assert_backup_is_doubted_until_the_next(shop: &ShopLab) {
    let has_last_backup = || shop.m1("compose data").ok().contains(" ago");
    let restore_warns = || shop.m1("backup restore shop_db 2>&1").ok().contains("its former copy on node w1");

    shop.m1("compose stop").ok();
    assert!(!has_last_backup());
    assert!(restore_warns());

    shop.m1("backup run shop_db").ok();
    assert!(has_last_backup());
    assert!(!restore_warns());
}

fn reconnect(shop: &ShopLab) {
    shop.lab(&["heal"]).ok();
}

#[test]
fn the_restore_of_a_named_volume_outlasts_an_older_snapshot() {
    a_restore_outlasts_an_older_snapshot("'data:/data'", reconnect);
}

#[test]
fn the_restore_of_an_anonymous_volume_outlasts_an_older_snapshot() {
    a_restore_outlasts_an_older_snapshot("/data", reconnect);
}

#[test]
fn the_outdated_copy_of_an_anonymous_volume_is_renamed_when_its_node_returns() {
    let shop = backed_up("'data:/data', /index");
    restore_on_w2(&shop);
    write_later_rows(&shop);

    shop.lab(&["start", "w1"]).ok();

    let volumes = || shop.at("w1", "volume ls -q").ok();
    assert!(wait_until(|| volumes().matches("-replaced-").count() == 2), "{}", volumes());
    assert!(wait_until(|| !shop.m1("compose data").ok().contains("left behind")));
    shop.m1("volume move shop_data w1").ok();
    assert_eq!(shop.rows(), "later\n");
}

#[test]
fn a_restore_also_counts_if_its_machine_joins_again() {
    a_restore_outlasts_an_older_snapshot("'data:/data', /index", |shop| {
        shop.at("w2", "swarm leave --force").ok();
        reconnect(shop);
        shop.join("w2");
    });
}

#[test]
fn the_copy_of_a_rehearsal_does_not_count_when_its_machine_joins() {
    let shop = backed_up("'data:/data'");
    write_later_rows(&shop);
    shop.at("w2", "swarm leave").ok();
    shop.m1("node rm --force w2").ok();
    shop.at("w2", "backup target add offsite $PWD/offsite --key-stdin <offsite.key; hoist backup restore shop_data")
        .ok();

    let check = || {
        wait_for_node(&shop, "w2 Ready");
        shop.m1("up -d --force-recreate --wait").ok();
        assert_eq!(shop.rows(), "later\n");
    };
    shop.join("w2");
    check();
    join_again(&shop, "w2", "worker");
    check();
}

#[test]
fn a_restore_says_how_to_go_on_without_an_excluded_volume() {
    let shop = backed_up("'data:/data', 'cache:/cache'");
    let rows = shop.rows();

    let said = restore_on_w2(&shop);
    let advice = said.lines().find_map(|line| Some(line.split_once("start without it: ")?.1));
    shop.shell("m1", advice.expect(&said)).ok();
    assert_eq!(shop.rows(), rows);
}

#[test]
fn a_restore_on_another_node_and_the_timeline_tell_of_the_outdated_copy() {
    let shop = backed_up("'data:/data'");

    let said = restore_on_w2(&shop);
    assert!(said.contains("node w1 still has the outdated data"), "{said}");

    shop.lab(&["start", "w1"]).ok();
    shop.wait_for("m1", "timeline --kind deletion", "was renamed to shop_data-replaced-");
}

#[test]
fn a_replaced_copy_is_set_aside_also_if_its_node_returns_last() {
    let shop = backed_up("'data:/data'");
    shop.m1("swarm snapshot save --quiet snapshot >key").ok();
    restore_on_w2(&shop);
    write_later_rows(&shop);

    restore_snapshot(&shop);
    shop.wait_for("m1", "service ps --format '{{.Node}} {{.CurrentState}}' shop_db", "w2 Running");
    shop.lab(&["start", "w1"]).ok();
    shop.wait_for("w1", "volume ls", "shop_data-replaced-");
    assert_eq!(shop.rows(), "later\n");
}

#[test]
fn the_former_id_of_a_machine_does_not_stand_for_a_volume_that_has_left_it() {
    let shop = ShopLab::new(1, 1);
    let former = shop.m1("info -f '{{.Swarm.NodeID}}'").ok();
    shop.m1("node update --availability pause w1").ok();
    shop.up(&DATABASE_YAML.replace("node.role == worker", "")).ok();
    let rows = shop.rows();
    shop.m1("node update --availability active w1; hoist swarm snapshot save --quiet snapshot >key").ok();
    shop.m1("volume move shop_data w1").ok();

    shop.lab(&["kill", "w1"]).ok();
    restore_snapshot(&shop);
    shop.wait_for("m1", "service ps --no-trunc shop_db", "is no longer on node m1");
    shop.lab(&["start", "w1"]).ok();
    assert_eq!(shop.rows(), rows);

    shop.lab(&["kill", "w1"]).ok();
    shop.wait_until_down("w1");
    shop.m1(&format!("node rm w1 {former}")).ok();
    shop.wait_for("m1", "service ps --no-trunc shop_db", "was on node w1, which was removed");
    assert_eq!(shop.m1("ps -q").ok(), "");
}

#[test]
fn a_restore_after_a_recovery_does_not_run_a_migration_again() {
    let shop = ShopLab::new(1, 2);
    shop.m1("backup target add offsite $PWD/offsite >offsite.key; hoist node update --availability pause w2").ok();
    shop.shell("m1", "mkdir data").ok();
    let step = "'./data:/data']\n    pre_start: [{command: sh -c 'echo migrated >>/data/steps'}]";
    shop.up(&format!("{}x-hoist-backup: {{to: offsite}}", DATABASE_YAML.replace("'data:/data']", step))).ok();
    shop.rows();
    shop.m1("backup run shop; hoist node update --availability active w2").ok();

    shop.m1("swarm snapshot save --quiet snapshot >key").ok();
    restore_snapshot(&shop);
    shop.wait_for("m1", "node ls --filter name=w2 --format {{.Status}}", "Ready");
    restore_on_w2(&shop);

    assert!(wait_until(|| shop.nodes_of("shop_db").contains(&"w2".to_owned())));
    assert_eq!(shop.m1("compose exec -T db cat /data/steps").ok(), "migrated\n");
}
