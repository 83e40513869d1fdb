//! The containers of replaced tasks stay to be looked at. No command makes them a second writer.

use crate::support::{
    lab::TestLab,
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
};

#[test]
fn a_container_that_a_drain_has_left_behind_does_not_start_again() {
    let shop = ShopLab::new(1, 2);
    shop.up(&DATABASE_YAML.replace("deploy: {", "deploy: {labels: {hoist.volumes: anywhere}, ")).ok();
    let old = shop.node_of("shop_db");
    let new = if old == "w1" { "w2" } else { "w1" };

    shop.m1(&format!("node update --availability drain {old}")).ok();
    assert!(wait_until(|| shop.nodes_of("shop_db") == [new]));
    let rows = shop.rows();

    for script in ["hoist compose restart", "hoist compose stop; hoist compose restart"] {
        shop.shell("m1", script).ok();
        for verb in ["start", "restart"] {
            let error = shop.at(&old, &format!("{verb} shop-db-1")).fails(1);
            assert!(error.contains(&format!("replaced by shop-db-1 on node {new}")), "{error}");
        }

        assert_eq!(shop.at(&old, "ps -q").ok(), "", "{script}");
        assert_eq!(shop.node_of("shop_db"), new, "{script}");
        assert_eq!(shop.rows(), rows);
        assert_eq!(shop.shell("m1", "hoist compose cp db:/data/rows copy >&2; cat copy").ok(), rows);
    }
    assert_ne!(shop.shell(&old, "hoist cp shop-db-1:/data/rows copy >&2; cat copy").ok(), rows);
}

#[test]
fn the_failed_container_of_a_stack_does_not_start_beside_its_successor() {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "0"]));
    let file = DATABASE_YAML.replace("node.role == worker", "").replace("    restart: always\n", "");
    shop.write("compose.yaml", &file.replace("deploy: {", "deploy: {restart_policy: {delay: 10ms}, "));
    shop.m1("stack deploy -c compose.yaml shop").ok();
    shop.rows();

    let running = || shop.m1("ps -q").ok().trim().to_owned();
    let old = running();
    shop.m1(&format!("kill {old}")).ok();
    assert!(wait_until(|| !["", &old].contains(&running().as_str())));

    let new = running();
    assert!(shop.m1(&format!("start {old}")).fails(1).contains("was replaced by shop_db.1."));
    assert_eq!(running(), new);

    shop.shell("m1", &format!("hoist commit {old} copy; hoist run --rm -v other:/other copy true")).ok();

    // A restart does not end the task.
    let tasks = shop.m1("service ps -q shop_db").ok();
    for _ in 0..5 {
        shop.m1("compose restart").ok();
    }
    assert_eq!(running(), new);
    assert_eq!(shop.m1("service ps -q shop_db").ok(), tasks);
}

#[test]
fn a_restart_gives_a_stopped_service_to_the_managers_and_leaves_its_dependencies_alone() {
    let shop = ShopLab::new(1, 1);
    let web = "  web: {image: busybox, init: true, command: sleep 1000, depends_on: [db], deploy: {placement: {constraints: [node.role == manager]}}}";
    shop.write("compose.yaml", &DATABASE_YAML.replace("  db:", &format!("{web}\n  db:")));

    for script in ["hoist compose create", "hoist up -d; hoist compose stop"] {
        shop.shell("m1", &format!("{script}; hoist compose restart web")).ok();
        assert_eq!(shop.node_of("shop_web"), "m1", "{script}");
        assert_eq!(shop.at("w1", "ps -q").ok(), "", "{script}");
    }

    let started = || shop.m1("inspect --format {{.State.StartedAt}} shop-web-1").ok();
    let before = started();
    shop.m1("node update --availability drain w1").ok();
    assert!(shop.m1("compose restart").fails(1).contains("node w1"));
    assert_ne!(started(), before);
    assert!(shop.m1("compose restart db 2>&1").ok().contains("is not restarted"));
}

#[test]
fn a_stopped_project_restarts_although_its_migration_fails_the_second_time() {
    let shop = ShopLab::new(1, 1);
    let migration = "  migrate: {image: busybox, command: mkdir /once}";
    let dependency = "    depends_on: {migrate: {condition: service_completed_successfully}}";
    shop.up(&DATABASE_YAML.replace("  db:", &format!("{migration}\n  db:\n{dependency}"))).ok();
    let rows = shop.rows();

    shop.shell("m1", "hoist compose stop; hoist compose restart").ok();
    assert_eq!(shop.rows(), rows);
}

#[test]
fn a_restore_on_another_node_is_called_off_if_the_lost_node_returns() {
    let shop = ShopLab::new(1, 1);
    shop.shell("m1", "hoist backup target add offsite $PWD/offsite").ok();
    shop.up(&format!("x-hoist-backup: {{to: offsite}}\n{DATABASE_YAML}")).ok();
    shop.rows();
    shop.shell("m1", "hoist backup run shop; hoist compose exec -T db sh -c 'echo later >/data/rows; sync /data/rows'")
        .ok();
    shop.lab(&["kill", "w1"]).ok();
    shop.wait_until_down("w1");

    let restic = shop.shell("m1", "command -v restic").ok();
    let marks = shop.path().display().to_string();
    let wait = format!("touch {marks}/reading; until test -e {marks}/returned; do sleep 0.1; done");
    let script = format!("#!/bin/sh\ncase \" $* \" in *' restore '*) {wait}; esac; exec {} \"$@\"", restic.trim());
    shop.write("restic", &script);
    shop.shell("m1", "chmod +x restic; hoist lab stop m1; export PATH=$PWD:$PATH; hoist lab start m1").ok();
    shop.wait_until_down("w1");

    std::thread::scope(|scope| {
        let restore = scope.spawn(|| shop.m1("backup restore shop_db --node m1"));
        assert!(wait_until(|| shop.path().join("reading").exists()));
        shop.lab(&["start", "w1"]).ok();
        shop.wait_for("m1", "node inspect -f {{.Status.State}} w1", "ready");
        std::fs::write(shop.path().join("returned"), "").unwrap();

        let error = restore.join().unwrap().fails(1);
        assert!(error.contains("node w1 has returned"), "{error}");
    });

    assert_eq!(shop.rows(), "later\n");
    assert_eq!(shop.m1("volume ls -q").ok(), "");
}
