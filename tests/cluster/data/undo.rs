//! Updates with `undo_data` that are disturbed before the new release has proved itself.

use std::{thread, time::Duration};

use crate::support::{shop::ShopLab, wait_until};

const UPDATE_STATE: &str = "service inspect -f '{{.UpdateStatus.State}}' shop_db";

/// The image `broken` writes, never passes a check, and exits at its second start.
const MIGRATING_YAML: &str = "
services:
  db:
    image: busybox
    init: true
    command: sh -c 'grep -qs broken /data/rows && test -n \"$$RELEASE\" && exit 3; echo $${RELEASE:-good} >>/data/rows; sync /data/rows; exec sleep 1000'
    volumes: ['data:/data']
    x-hoist-update: {undo_data: true}
    deploy: {placement: {constraints: [node.role == worker]}, update_config: {monitor: 20s}}
volumes: {data: {}}
";

fn assert_undone_after_power_cut(file: &str, while_off: impl Fn(&ShopLab)) {
    let shop = ShopLab::new(1, 1);
    shop.m1("import -c 'ENV RELEASE=broken' root.tar broken").ok();
    shop.up(file).ok();
    shop.rows();

    thread::scope(|scope| {
        scope.spawn(|| shop.up(&file.replace("image: busybox", "image: broken")));
        shop.wait_for("m1", "compose exec -T db cat /data/rows", "broken");
        shop.lab(&["kill", "w1"]).ok();
        while_off(&shop);
        shop.lab(&["start", "w1"]).ok();
    });

    shop.wait_for("m1", UPDATE_STATE, "rollback_completed");
    assert!(wait_until(|| shop.rows() == "good\ngood\n"));
}

#[test]
fn a_reboot_does_not_complete_an_update_that_has_not_passed_its_check() {
    let check = "    healthcheck: {test: 'test -z \"$$RELEASE\"', interval: 200ms, retries: 1000}\n    init:";
    assert_undone_after_power_cut(&MIGRATING_YAML.replace("    init:", check), |_| ());
}

#[test]
fn the_time_for_which_a_machine_is_off_does_not_make_a_release_ready() {
    assert_undone_after_power_cut(MIGRATING_YAML, |shop| {
        shop.wait_until_down("w1");
        thread::sleep(Duration::from_secs(20));
    });
}

#[test]
fn ports_open_although_another_replica_keeps_the_update_from_completing() {
    let shop = ShopLab::new(1, 0);
    let file = "
services:
  web:
    image: busybox
    init: true
    command: httpd -f -h /etc
    ports: ['8080:80']
    volumes: ['data:/data']
    x-hoist-update: {undo_data: true}
    deploy: {replicas: 1, placement: {max_replicas_per_node: 1}}
volumes: {data: {}}
";
    shop.up(file).ok();
    shop.m1("import -c 'LABEL release=second' root.tar second").ok();

    shop.up(&file.replace("busybox", "second").replace("replicas: 1", "replicas: 2")).fails(1);
    shop.wait_for("m1", "ps --format {{.Image}}", "second");
    assert!(wait_until(|| shop.shell("m1", "curl -sf -m 2 http://10.213.0.1:8080/passwd").code == 0));
}
