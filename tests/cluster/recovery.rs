//! The commands of docs/guides/recovery.md, as they are written there, with real data.

use std::{collections::BTreeMap, fs};

use crate::support::{
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
};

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

fn follow(shop: &ShopLab, node: &str, section: &str) {
    shop.shell(node, &sections()[section]).ok();
}

fn join_again(shop: &ShopLab, node: &str, role: &str) {
    let token = shop.m1(&format!("swarm join-token -q {role}")).ok();
    let commands = &sections()["Joining again"];
    shop.shell(node, &format!("TOKEN={} MANAGER=10.213.0.1:2377\n{commands}", token.trim())).ok();
}

#[test]
fn every_section_with_commands_has_a_test() {
    let tested = [
        "A majority of the managers is lost",
        "A manager is lost, but a majority is left",
        "A node is down",
        "All managers are lost",
        "Everything is lost",
        "Joining again",
        "Restoring a volume",
        "Scheduled backups",
        "The cluster's state and images",
        "Volumes",
    ];
    assert_eq!(sections().keys().collect::<Vec<_>>(), tested);
}

#[test]
fn a_backup_replaces_a_lost_worker() {
    let shop = ShopLab::new(1, 2);
    shop.m1("node update --availability pause w2").ok();
    shop.up(DATABASE_YAML).ok();
    let rows = shop.rows();
    shop.wait_for("m1", "volume ls --all-nodes --format '{{.Name}} {{.Node}}'", "shop_data w1");
    assert_ne!(shop.shell("m1", &sections()["Volumes"]).code, 0, "m1 does not have the volume");
    follow(&shop, "w1", "Volumes");

    shop.lab(&["kill", "w1"]).ok();
    shop.wait_until_down("w1");
    follow(&shop, "w2", "Restoring a volume");
    shop.m1("node update --availability active w2").ok();
    follow(&shop, "m1", "A node is down");
    assert_eq!((shop.node_of("shop_db").as_str(), shop.rows()), ("w2", rows));
}

#[test]
fn a_new_cluster_restores_a_project_from_its_file_the_target_and_the_key() {
    let (old, new) = (ShopLab::new(1, 1), ShopLab::new(1, 1));
    let target = format!("TARGET={}\n", new.path().join("offsite").display());
    let file = DATABASE_YAML.replace("{data: {}}", "{data: {x-hoist-backup: {to: offsite, cron: '0 3 * * *'}}}");
    old.up(&file).ok();
    let rows = old.rows();
    old.shell("m1", &(target.clone() + &sections()["Scheduled backups"])).ok();
    fs::copy(old.path().join("offsite.key"), new.path().join("offsite.key")).unwrap();
    drop(old);

    new.write("compose.yaml", &file);
    new.shell("m1", &(target + &sections()["Everything is lost"])).ok();
    assert_eq!(new.rows(), rows);
    let state = "restic -q -r offsite -p offsite.key restore latest --tag cluster --target . >&2; ls cluster";
    assert_eq!(new.shell("m1", state).ok(), "key\nswarm.snapshot\n");
}

#[test]
fn a_lost_manager_is_removed() {
    let shop = ShopLab::new(3, 0);
    shop.lab(&["kill", "m3"]).ok();
    shop.wait_until_down("m3");
    follow(&shop, "m1", "A manager is lost, but a majority is left");
    assert_eq!(shop.m1("node ls --format {{.Hostname}}").ok(), "m1\nm2\n");
}

#[test]
fn a_former_manager_brings_its_volume_into_the_new_cluster() {
    let shop = ShopLab::new(3, 1);
    for node in ["m1", "m3", "w1"] {
        shop.m1(&format!("node update --availability pause {node}")).ok();
    }
    shop.up(&DATABASE_YAML.replace("node.role == worker", "node.hostname != m3")).ok();
    let rows = shop.rows();
    shop.m1("node update --availability active w1").ok();

    shop.lab(&["kill", "m2", "m3"]).ok();
    follow(&shop, "m1", "A majority of the managers is lost");
    shop.lab(&["start", "m2"]).ok();
    join_again(&shop, "m2", "manager");
    assert_eq!((shop.rows(), shop.node_of("shop_db").as_str()), (rows, "m2"));
    assert_eq!(shop.at("w1", "volume ls -q").ok(), "");
}

#[test]
fn a_machine_that_joins_again_at_once_gets_requests_through_the_mesh() {
    let shop = ShopLab::new(1, 1);
    let file = DATABASE_YAML.replace("exec sleep 1000'", "exec httpd -f -h /data'\n    ports: ['8080:80']");
    shop.up(&file).ok();
    let rows = shop.rows();

    // It depends on timing whether the machine still has the networks of its former node.
    for _ in 0..8 {
        join_again(&shop, "w1", "worker");
        assert!(wait_until(
            || shop.shell("m1", "curl -s -m 1 --noproxy '*' http://10.213.0.1:8080/rows").stdout == rows
        ));
    }
}

#[test]
fn a_snapshot_replaces_all_managers() {
    let shop = ShopLab::new(1, 1);
    shop.write("Dockerfile", "FROM busybox\nRUN echo built >/page\n");
    shop.write("password", "hunter2");
    let web = "services:
  web:
    build: .
    init: true
    restart: always
    command: sleep 1000
    secrets: [password]
    deploy: {placement: {constraints: [node.role == manager]}}";
    shop.up(&(DATABASE_YAML.replace("services:", web) + "secrets: {password: {file: password}}\n")).ok();
    let rows = shop.rows();
    follow(&shop, "m1", "The cluster's state and images");

    shop.lab(&["kill", "m1"]).ok();
    let disk = shop.path().join("d/lab/lab/m1");
    fs::rename(&disk, shop.path().join("lost disk")).unwrap();
    fs::create_dir(&disk).unwrap();
    shop.lab(&["start", "m1"]).ok();
    follow(&shop, "m1", "All managers are lost");
    shop.wait_for("m1", "compose exec -T web cat /page /run/secrets/password", "built\nhunter2");
    join_again(&shop, "w1", "worker");
    assert_eq!(shop.rows(), rows);
}

#[test]
fn a_manager_with_a_damaged_or_outdated_log_fetches_it_again() {
    let shop = ShopLab::new(3, 0);
    let log = shop.path().join("d/lab/lab/m3/cluster/log.redb");
    let restart_with = |change: &dyn Fn(Vec<u8>) -> Vec<u8>, config: &str| {
        shop.lab(&["stop", "m3"]).ok();
        let before = fs::read(&log).unwrap();
        fs::write(&log, change(before.clone())).unwrap();
        shop.lab(&["start", "m3"]).ok();
        shop.m1(&format!("config create {config} Dockerfile")).ok();
        shop.wait_for("m3", "config ls", config);
        shop.wait_for("m1", "node ls --format '{{.Hostname}} {{.ManagerStatus}}'", "m3 Reachable");
        before
    };
    shop.write("Dockerfile", "text");
    let older = restart_with(&|log| log, "first");
    restart_with(&|_| older.clone(), "second");
    restart_with(&|log| log[..log.len() / 2].to_vec(), "third");
    assert!(log.with_extension("redb.unusable").exists());
}
