//! The commands of docs/guides/recovery.md, as they are written there, with the rows of a PostgreSQL database.

use std::{collections::BTreeMap, fs};

use super::{replace_disk, wait_for_node};
use crate::support::{lab::TestLab, postgres, shop::ShopLab};

const POSTGRES_YAML: &str = "
x-hoist-backup: {to: offsite, cron: '0 3 * * *'}
services:
  db:
    image: postgres
    restart: always
    stop_signal: SIGINT
    healthcheck: {test: pg_isready, interval: 1s, start_period: 60s}
    volumes: ['data:/var/lib/postgresql/data']
volumes: {data: {}}
";

/// Returns the commands of each section that has some.
fn sections() -> BTreeMap<String, String> {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/guides/recovery.md")).unwrap();
    let commands = |section: &str| {
        let title = section.lines().next()?.trim_start_matches(['#', ' ']);
        let blocks: String =
            section.split("```console\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
        (!blocks.is_empty()).then(|| (title.to_owned(), blocks))
    };
    page.split("\n#").filter_map(commands).collect()
}

#[track_caller]
fn follow(shop: &ShopLab, node: &str, section: &str) {
    shop.shell(node, &format!("TARGET=$PWD/offsite\n{}", sections()[section])).ok();
}

pub(super) fn join_again(shop: &ShopLab, node: &str, role: &str) {
    let token = shop.m1(&format!("swarm join-token -q {role}")).ok();
    let commands = &sections()["Joining again"];
    shop.shell(node, &format!("TOKEN={} MANAGER=10.213.0.1:2377\n{commands}", token.trim())).ok();
}

fn import_postgres(lab: &TestLab) {
    let arguments = postgres::import_arguments(lab.path(), "postgres");
    lab.on("m1", &arguments.iter().map(String::as_str).collect::<Vec<_>>()).ok();
}

/// Starts a cluster with a database of 1000 rows on one of its nodes. Only its data keeps it there.
fn shop_with_rows(managers: usize, workers: usize, home: &str) -> ShopLab {
    let shop = ShopLab::new(managers, workers);
    import_postgres(&shop);
    shop.write("compose.yaml", POSTGRES_YAML);

    let script = format!(
        "others=$(hoist node ls --format '{{{{.Hostname}}}}' | sed /{home}/d)
        for node in $others; do hoist node update --availability pause $node; done
        hoist up -d --wait
        for node in $others; do hoist node update --availability active $node; done
        hoist compose exec -T db psql -c 'create table orders as select generate_series(1, 1000)'"
    );
    shop.shell("m1", &script).ok();
    shop
}

#[track_caller]
fn assert_rows_on(shop: &ShopLab, node: &str) {
    shop.wait_for("m1", "compose exec -T db psql -Atc \"select 'rows', count(*) from orders\"", "rows|1000\n");
    assert_eq!(shop.node_of("shop_db"), node);
}

#[test]
fn every_section_with_commands_has_a_test() {
    let tested = [
        "A majority of the managers is lost",
        "A manager is lost, but a majority is left",
        "A node is down",
        "A node is lost with its data",
        "All managers are lost",
        "Data was damaged or deleted",
        "Everything is lost",
        "Joining again",
        "Locked managers",
        "Replacing the root certificate",
        "Restoring a volume",
        "Scheduled backups",
        "The cluster's state and images",
        "The cluster's state from a target",
        "Unlocking",
        "Volumes",
    ];
    assert_eq!(sections().keys().collect::<Vec<_>>(), tested);
}

#[test]
fn an_archive_replaces_a_lost_worker() {
    let shop = shop_with_rows(1, 2, "w1");
    assert!(shop.shell("m1", &sections()["Volumes"]).fails(1).contains("w1"));
    follow(&shop, "w1", "Volumes");

    shop.lab(&["kill", "w1"]).ok();
    shop.wait_until_down("w1");
    follow(&shop, "w2", "Restoring a volume");
    follow(&shop, "m1", "A node is down");
    assert_rows_on(&shop, "w2");
}

#[test]
fn a_backup_undoes_a_mistake_and_replaces_a_lost_worker() {
    let shop = shop_with_rows(1, 2, "w1");
    follow(&shop, "m1", "Scheduled backups");

    let before = shop.shell("m1", "date -u +%FT%TZ; sleep 1").ok();
    shop.m1("compose exec -T db psql -c 'delete from orders'").ok();
    shop.m1("backup run shop").ok();
    shop.shell("m1", &format!("BEFORE={before}{}", sections()["Data was damaged or deleted"])).ok();
    assert_rows_on(&shop, "w1");

    shop.m1("backup run shop").ok();
    shop.lab(&["kill", "w1"]).ok();
    shop.wait_until_down("w1");
    follow(&shop, "m1", "A node is lost with its data");
    assert_rows_on(&shop, "w2");
}

#[test]
fn a_new_cluster_restores_a_project_from_its_file_the_target_and_the_key() {
    let old = shop_with_rows(1, 1, "w1");
    follow(&old, "m1", "Scheduled backups");
    replace_disk(&old, "m1");
    follow(&old, "m1", "The cluster's state from a target");
    assert_rows_on(&old, "w1");

    let new = ShopLab::new(1, 1);
    new.shell("m1", &format!("cd {}; mv offsite offsite.key compose.yaml $OLDPWD", old.path().display())).ok();
    drop(old);

    import_postgres(&new);
    follow(&new, "m1", "Everything is lost");
    assert_rows_on(&new, &new.node_of("shop_db"));
}

#[test]
fn a_lost_manager_is_removed() {
    let shop = shop_with_rows(3, 0, "m2");
    shop.lab(&["kill", "m3"]).ok();
    shop.wait_until_down("m3");

    follow(&shop, "m1", "A manager is lost, but a majority is left");
    assert_eq!(shop.m1("node ls --format {{.Hostname}}").ok(), "m1\nm2\n");
    assert_rows_on(&shop, "m2");
}

#[test]
fn a_former_manager_brings_its_volume_into_the_new_cluster() {
    let shop = shop_with_rows(3, 1, "m2");
    shop.lab(&["kill", "m2", "m3"]).ok();
    follow(&shop, "m1", "A majority of the managers is lost");

    shop.lab(&["start", "m2"]).ok();
    assert_rows_on(&shop, "m2");
    join_again(&shop, "m2", "manager");
    assert_rows_on(&shop, "m2");
    assert_eq!(shop.at("w1", "volume ls -q").ok(), "");
}

#[test]
fn a_snapshot_replaces_all_managers() {
    let shop = shop_with_rows(1, 1, "w1");
    shop.write("Dockerfile", "FROM busybox\nRUN echo built >/page\n");
    shop.write("password", "hunter2");
    let web = "secrets: {password: {file: password}}
services:
  web:
    build: .
    init: true
    restart: always
    command: sleep 1000
    secrets: [password]
    deploy: {placement: {constraints: [node.role == manager]}}";
    let file = POSTGRES_YAML.replace("services:", web);
    shop.up(&file).ok();
    follow(&shop, "m1", "The cluster's state and images");
    shop.up(&file.replace("SIGINT", "SIGINT\n    environment: {RELEASE: later}")).ok();

    replace_disk(&shop, "m1");
    follow(&shop, "m1", "All managers are lost");
    shop.wait_for("m1", "compose exec -T web cat /page /run/secrets/password", "built\nhunter2");
    assert_rows_on(&shop, "w1");

    join_again(&shop, "w1", "worker");
    assert_rows_on(&shop, "w1");
}

#[test]
fn a_locked_manager_runs_its_tasks_after_a_reboot() {
    let shop = shop_with_rows(1, 1, "m1");
    follow(&shop, "m1", "Replacing the root certificate");
    follow(&shop, "m1", "Locked managers");
    shop.lab(&["kill", "m1"]).ok();
    shop.lab(&["start", "m1"]).ok();

    shop.wait_for("m1", "exec shop-db-1 pg_isready", "accepting");
    assert_eq!(shop.m1("info -f '{{.Swarm.LocalNodeState}}'").ok(), "locked\n");
    follow(&shop, "m1", "Unlocking");
    wait_for_node(&shop, "w1 Ready");
    assert_rows_on(&shop, "m1");
}
