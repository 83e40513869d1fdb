//! Updates with `undo_data` that are disturbed before the new release has proved itself.

use std::{thread, time::Duration};

use crate::support::{lab::TestLab, shop::ShopLab, wait_until};

const UPDATE_STATE: &str = "service inspect -f '{{.UpdateStatus.State}}' shop_db";
const READ_ROWS: &str = "run --rm -v shop_data:/data:ro busybox cat /data/rows";

/// Long enough for a node to save since when a task runs.
const SAVE_TIME: Duration = Duration::from_secs(3);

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

/// Updates to the image `broken`, and calls `interrupt` once that has written. Starts the worker again afterwards.
fn interrupted_update(file: &str, interrupt: impl Fn(&ShopLab)) -> ShopLab {
    let shop = ShopLab::new(1, 1);
    shop.m1("import -c 'ENV RELEASE=broken' root.tar broken").ok();
    shop.up(file).ok();
    shop.rows();

    thread::scope(|scope| {
        scope.spawn(|| shop.up(&file.replace("image: busybox", "image: broken")));
        shop.wait_for("m1", "compose exec -T db cat /data/rows", "broken");
        interrupt(&shop);
        shop.lab(&["start", "w1"]).ok();
    });
    shop
}

fn assert_undone(shop: &ShopLab) {
    shop.wait_for("m1", UPDATE_STATE, "rollback_completed");
    assert!(wait_until(|| shop.rows() == "good\ngood\n"));
}

fn switch_off(shop: &ShopLab) {
    shop.lab(&["kill", "w1"]).ok();
}

fn outlast_monitor(shop: &ShopLab) {
    shop.wait_until_down("w1");
    thread::sleep(Duration::from_secs(20));
}

fn switch_off_for_long(shop: &ShopLab) {
    thread::sleep(SAVE_TIME);
    switch_off(shop);
    outlast_monitor(shop);
}

fn kill_daemon_and_release(shop: &ShopLab) {
    let pid = shop.at("w1", "inspect -f '{{.State.Pid}}' shop-db-1").ok();
    thread::sleep(SAVE_TIME);

    shop.lab(&["kill", "--daemon", "w1"]).ok();
    shop.shell("w1", &format!("kill -KILL {pid}")).ok();
    outlast_monitor(shop);
}

fn restarting_yaml() -> String {
    MIGRATING_YAML.replace("    init:", "    restart: always\n    init:")
}

#[test]
fn a_reboot_does_not_complete_an_update_that_has_not_passed_its_check() {
    let check = "    healthcheck: {test: 'test -z \"$$RELEASE\"', interval: 200ms, retries: 1000}\n    init:";
    assert_undone(&interrupted_update(&MIGRATING_YAML.replace("    init:", check), switch_off));
}

#[test]
fn the_time_for_which_a_machine_is_off_does_not_make_a_release_ready() {
    assert_undone(&interrupted_update(MIGRATING_YAML, switch_off_for_long));
}

#[test]
fn a_release_that_keeps_crashing_after_a_long_power_cut_is_undone() {
    assert_undone(&interrupted_update(&restarting_yaml(), switch_off_for_long));
}

#[test]
fn a_release_that_stays_down_after_a_long_power_cut_is_undone() {
    let file = MIGRATING_YAML.replace("deploy: {", "deploy: {restart_policy: {condition: none}, ");
    assert_undone(&interrupted_update(&file, switch_off_for_long));
}

#[test]
fn a_rollback_during_a_long_power_cut_undoes_the_data() {
    let shop = interrupted_update(MIGRATING_YAML, |shop| {
        switch_off_for_long(shop);
        shop.m1("service rollback --detach shop_db").ok();
    });
    assert_undone(&shop);
}

#[test]
fn a_release_that_exits_while_its_daemon_is_away_is_undone() {
    assert_undone(&interrupted_update(MIGRATING_YAML, kill_daemon_and_release));
}

#[test]
fn a_release_that_is_restarted_once_its_daemon_is_back_is_undone() {
    let file = restarting_yaml().replace("exit 3", "true");
    assert_undone(&interrupted_update(&file, kill_daemon_and_release));
}

#[test]
fn a_reboot_is_no_failure_of_a_release() {
    let shop = interrupted_update(&restarting_yaml().replace("exit 3", "true"), switch_off);

    shop.wait_for("m1", UPDATE_STATE, "completed");
    assert_eq!(shop.m1(UPDATE_STATE).ok(), "completed\n");
    assert_eq!(shop.rows(), "good\nbroken\nbroken\n");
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

/// Returns one machine on which the project runs. The name of its image now stands for a release that never gets healthy.
fn machine_with_broken_rebuild() -> ShopLab {
    machine_with_broken_rebuild_of(MIGRATING_YAML)
}

fn machine_with_broken_rebuild_of(file: &str) -> ShopLab {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "0", "--no-swarm"]));
    let check = "healthcheck: {test: test -z \"$$RELEASE\", interval: 1s, retries: 10}";
    let file = file.lines().filter(|line| !line.contains("deploy:")).collect::<Vec<_>>().join("\n");
    let file = file.replace("    init:", &format!("    {check}\n    x-hoist-backup: {{to: offsite}}\n    init:"));
    shop.shell("m1", "hoist backup target add offsite $PWD/offsite").ok();
    shop.up(&file).ok();
    shop.wait_for("m1", "compose history --format {{.Outcome}}", "worked");

    shop.m1("import -c 'ENV RELEASE=broken' root.tar busybox").ok();
    shop
}

/// Runs `up`, and a script while the broken release is on trial.
fn during_trial(shop: &ShopLab, script: &str) {
    thread::scope(|scope| {
        let first = scope.spawn(|| shop.m1("up -d"));
        shop.wait_for("m1", "compose exec -T db cat /data/rows", "broken");

        shop.shell("m1", script).ok();
        assert_eq!(first.join().unwrap().code, 1);
    });
    assert!(wait_until(|| shop.rows() == "good\ngood\n"));
}

#[test]
fn a_new_image_under_the_same_name_is_undone_also_after_a_second_up() {
    during_trial(&machine_with_broken_rebuild(), "hoist up -d || true");
}

#[test]
fn a_backup_does_not_store_what_is_undone() {
    let shop = machine_with_broken_rebuild();
    during_trial(&shop, "hoist backup run shop");

    shop.m1("backup restore shop_data --as copy").ok();
    assert!(!shop.m1("run --rm -v copy:/copy busybox cat /copy/rows").ok().contains("broken"));
}

#[test]
fn a_new_image_is_undone_after_its_container_was_removed_or_only_created() {
    for script in ["hoist compose rm -sf; hoist up -d", "hoist compose create; hoist compose start"] {
        let shop = machine_with_broken_rebuild();
        assert!(shop.shell("m1", script).fails(1).contains("rolled back"), "{script}");
        assert!(wait_until(|| shop.rows() == "good\ngood\n"), "{script}");
    }
}

#[test]
fn up_says_when_it_cannot_undo_or_leaves_a_service_stopped() {
    let shop = machine_with_broken_rebuild();
    assert!(shop.shell("m1", "hoist compose stop; hoist up -d").fails(1).contains("hoist compose start db"));
    assert!(shop.shell("m1", "hoist down; hoist up -d 2>&1").ok().contains("no earlier release to return to"));
}

#[test]
fn nothing_starts_the_failed_release_of_a_stopped_service_again() {
    for mount in ["data:/data", "/data"] {
        let shop = machine_with_broken_rebuild_of(&MIGRATING_YAML.replace("data:/data", mount));
        shop.m1("compose stop").ok();
        assert!(shop.m1("up -d").fails(1).contains("stopped as before"));
        assert_eq!(shop.m1("cp shop-db-1:/data/rows - | tar -xO").ok(), "good\n", "up has waited for the restore");

        assert!(shop.m1("start shop-db-1").fails(1).contains("hoist compose start"), "{mount}");
        shop.m1("compose restart").ok();

        assert!(wait_until(|| shop.m1("compose exec -T db cat /data/rows").stdout == "good\ngood\n"), "{mount}");
    }
}

#[test]
fn up_says_that_it_makes_no_copy_of_a_volume_from_the_trash() {
    let shop = machine_with_broken_rebuild();
    shop.shell("m1", "hoist down -v; hoist volume undelete shop_data").ok();

    assert!(shop.m1("up -d").stderr.contains("undo_data does not copy volume shop_data"));
}

#[test]
fn a_release_that_is_created_and_then_restarted_is_undone() {
    let shop = machine_with_broken_rebuild();
    shop.m1("compose create").ok();

    assert!(shop.m1("compose restart").code <= 1);

    shop.wait_for("m1", "compose history --format {{.Outcome}}", "rolled back");
}

#[test]
fn stopping_a_release_on_trial_restores_the_data() {
    let shop = machine_with_broken_rebuild();
    thread::scope(|scope| {
        scope.spawn(|| shop.m1("up -d"));
        shop.wait_for("m1", "compose exec -T db cat /data/rows", "broken");
        shop.m1("compose stop").ok();

        assert_eq!(shop.m1(READ_ROWS).ok(), "good\n");
    });

    shop.m1("compose start").ok();
    assert!(wait_until(|| shop.rows() == "good\ngood\n"));
}

#[test]
fn a_new_image_is_undone_after_the_service_had_no_replicas() {
    for script in ["hoist up -d", "hoist up -d --scale db=0; hoist compose scale db=1"] {
        let shop = machine_with_broken_rebuild();
        shop.shell("m1", "for count in 0 0 1 0; do hoist compose scale db=$count; done").ok();
        assert_eq!(shop.m1(READ_ROWS).ok(), "good\ngood\n", "scaling deploys nothing");

        assert!(shop.shell("m1", script).fails(1).contains("rolled back"), "{script}");

        assert!(wait_until(|| shop.m1(READ_ROWS).stdout == "good\ngood\n"), "{script}");
    }
}

#[test]
fn scaling_a_release_on_trial_to_zero_restores_the_data() {
    let shop = machine_with_broken_rebuild();
    thread::scope(|scope| {
        let update = scope.spawn(|| shop.m1("up -d"));
        shop.wait_for("m1", "compose exec -T db cat /data/rows", "broken");

        shop.m1("compose scale db=0");

        assert!(update.join().unwrap().fails(1).contains("scaled to zero before it was ready"));
    });

    assert!(wait_until(|| shop.m1(READ_ROWS).stdout == "good\n"));
    assert_eq!(shop.m1("compose ps -q").ok(), "");

    shop.shell("m1", "hoist tag busybox broken; sed -i s/busybox/broken/ compose.yaml; hoist compose scale db=1").ok();
    assert!(wait_until(|| shop.rows() == "good\ngood\n"));
}

#[test]
fn a_drill_runs_the_deployed_image() {
    let shop = machine_with_broken_rebuild();
    shop.m1("backup run shop").ok();

    shop.m1("backup drill shop_db --command 'test -z \"$RELEASE\"'").ok();
}

#[test]
fn ending_the_container_of_a_release_on_trial_undoes_it() {
    for script in ["hoist compose kill db", "hoist stop shop-db-1", "hoist rm -f shop-db-1"] {
        during_trial(&machine_with_broken_rebuild(), script);
    }
}

#[test]
fn a_release_that_was_removed_on_trial_is_on_trial_again() {
    let shop = machine_with_broken_rebuild();
    thread::scope(|scope| {
        scope.spawn(|| shop.m1("up -d"));
        shop.wait_for("m1", "compose exec -T db cat /data/rows", "broken");
        shop.m1("compose rm -sf").ok();
    });

    assert!(shop.m1("up -d").fails(1).contains("rolled back"));

    assert!(wait_until(|| shop.rows() == "good\ngood\n"));
}

#[test]
fn a_service_that_was_stopped_during_swarm_init_starts_with_its_deployed_image() {
    let shop = machine_with_broken_rebuild();

    shop.shell("m1", "hoist compose stop; hoist swarm init --advertise-addr 10.213.0.1; hoist compose start").ok();

    assert!(wait_until(|| shop.rows() == "good\ngood\n"));
}

#[test]
fn a_restore_that_keeps_failing_is_reported_and_made_once_it_can_be() {
    let shop = machine_with_broken_rebuild();
    thread::scope(|scope| {
        scope.spawn(|| shop.m1("up -d"));
        shop.wait_for("m1", "compose exec -T db cat /data/rows", "broken");
        shop.m1("run -d --init --name reader -v shop_data:/data:ro busybox sleep 1000").ok();

        for line in ["compose stop", "compose start"] {
            let said = shop.m1(line).fails(1);
            assert!(said.contains("keeps failing") && said.contains("volume is in use: shop_data"), "{line}: {said}");
        }
    });

    shop.m1("rm -f reader").ok();
    assert!(wait_until(|| shop.rows() == "good\ngood\n"));
}

#[test]
fn a_service_waits_for_the_restore_that_its_predecessor_has_left() {
    let shop = machine_with_broken_rebuild();
    thread::scope(|scope| {
        scope.spawn(|| shop.m1("up -d"));
        shop.wait_for("m1", "compose exec -T db cat /data/rows", "broken");
        shop.m1("run -d --init --name reader -v shop_data:/data:ro busybox sleep 1000").ok();
        shop.m1("down").ok();
    });
    shop.m1("import root.tar busybox").ok();

    assert!(shop.m1("up -d").fails(1).contains("keeps failing"));
    assert_eq!(shop.m1(READ_ROWS).ok(), "good\nbroken\n", "nothing is written that the restore would undo");

    shop.m1("rm -f reader").ok();
    shop.wait_for("m1", "volume ls --deleted", "shop_data");
    shop.m1("up -d").ok();
    assert!(wait_until(|| shop.rows() == "good\ngood\n"));
}

/// Removes the worker from the cluster while the image `broken` is on trial there, and then runs a script.
fn removed_on_trial(script: &str) -> ShopLab {
    let check = "    healthcheck: {test: test -z \"$$RELEASE\", interval: 1s, retries: 20}\n    init:";
    let shop = interrupted_update(&MIGRATING_YAML.replace("    init:", check), |shop| {
        switch_off(shop);
        shop.wait_until_down("w1");
        shop.shell("m1", &format!("hoist node rm w1; {script}")).ok();
    });

    shop.at("w1", "swarm leave --force").ok();
    shop
}

#[test]
fn a_node_that_was_removed_on_trial_and_joins_again_gets_its_data_restored() {
    let shop = removed_on_trial("");

    shop.join("w1");

    assert_undone(&shop);
}

#[test]
fn a_restore_waits_for_a_node_that_was_removed_on_trial() {
    let shop = removed_on_trial("hoist service rollback -d shop_db");
    shop.wait_for("m1", "service ps --no-trunc shop_db", "was on a node that was removed");

    shop.join("w1");

    assert_undone(&shop);
}

#[test]
fn a_backup_replaces_the_volume_of_a_node_that_was_lost_on_trial() {
    let shop = ShopLab::new(1, 2);
    let file = MIGRATING_YAML.replace("    init:", "    x-hoist-backup: {to: offsite}\n    init:");
    shop.shell(
        "m1",
        "hoist backup target add offsite $PWD/offsite; hoist import -c 'ENV RELEASE=broken' root.tar broken",
    )
    .ok();
    shop.up(&file).ok();
    shop.rows();
    shop.m1("backup run shop").ok();
    let lost = shop.node_of("shop_db");
    let other = if lost == "w1" { "w2" } else { "w1" };

    thread::scope(|scope| {
        scope.spawn(|| shop.up(&file.replace("image: busybox", "image: broken")));
        shop.wait_for("m1", "compose exec -T db cat /data/rows", "broken");
        shop.lab(&["kill", &lost]).ok();
        shop.wait_until_down(&lost);

        shop.m1(&format!("backup restore shop_data --node {other}")).ok();
    });
    assert_undone(&shop);

    shop.lab(&["start", &lost]).ok();
    shop.wait_for("m1", "volume ls --deleted", "shop_data");
    shop.m1("volume undelete shop_data --as before").ok();
    assert_eq!(shop.at(&lost, "run --rm -v before:/data:ro busybox cat /data/rows").ok(), "good\n");
    assert_eq!(shop.rows(), "good\ngood\n");
}

#[test]
fn a_drain_ends_an_update_so_that_the_volume_can_move() {
    let shop = ShopLab::new(1, 2);
    let check = "    healthcheck: {test: 'test \"$$RELEASE\" != broken', interval: 200ms, retries: 1000}\n    init:";
    let file = MIGRATING_YAML.replace("    init:", check).replace("monitor: 20s", "monitor: 10m");
    shop.up(&file).ok();
    shop.rows();

    for (release, state, rows) in
        [("broken", "rollback_", "good\ngood\n"), ("ready", "completed", "good\ngood\nready\nready\n")]
    {
        let node = shop.node_of("shop_db");
        let other = if node == "w1" { "w2" } else { "w1" };
        shop.m1(&format!("import -c 'ENV RELEASE={release}' root.tar {release}")).ok();

        thread::scope(|scope| {
            scope.spawn(|| shop.up(&file.replace("image: busybox", &format!("image: {release}"))));
            shop.wait_for("m1", "compose exec -T db cat /data/rows", release);
            shop.wait_for("m1", "compose ps", if release == "ready" { "(healthy)" } else { "starting" });
            shop.m1(&format!("node update --availability drain {node}")).ok();
        });
        shop.wait_for("m1", UPDATE_STATE, state);

        assert!(wait_until(|| shop.m1(&format!("volume move shop_data {other}")).code == 0), "{release}");
        assert!(wait_until(|| shop.rows() == rows), "{release}: {}", shop.rows());
        shop.m1(&format!("node update --availability active {node}")).ok();
    }
}

#[test]
fn up_says_that_a_rolled_back_service_cannot_start_on_its_drained_node() {
    let shop = ShopLab::new(1, 1);
    let file = MIGRATING_YAML
        .replace("exec sleep 1000", "test -n \"$$RELEASE\" && sleep 1000; exec httpd -f")
        .replace("    init:", "    x-hoist-route: db.localhost:80\n    init:");
    shop.m1("import -c 'ENV RELEASE=broken' root.tar broken").ok();
    shop.up(&file).ok();
    shop.rows();

    let failed = thread::scope(|scope| {
        let up = scope.spawn(|| shop.up(&file.replace("image: busybox", "image: broken")));
        shop.wait_for("m1", "compose exec -T db cat /data/rows", "broken");
        shop.m1("node update --availability drain w1").ok();
        up.join().unwrap()
    });
    assert!(failed.stderr.contains("was rolled back") && failed.stderr.contains("cannot start: "), "{failed:#?}");
    assert!(!failed.stderr.contains("still being rolled back"), "{failed:#?}");
}

#[test]
fn an_update_without_volumes_completes() {
    let shop = machine_with_broken_rebuild_of(&MIGRATING_YAML.replace("['data:/data']", "[]\n    tmpfs: /data"));
    shop.m1("import -c 'ENV VERSION=2' root.tar busybox").ok();

    shop.m1("up -d").ok();

    shop.wait_for("m1", "compose history --format {{.Outcome}}", "worked\nworked");
    assert_eq!(shop.m1("compose exec -T db sh -c 'echo $VERSION'").ok(), "2\n");
}
