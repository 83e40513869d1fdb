//! The files that a start reads, after a power cut and after damage.

use std::fs;

use super::{guide::join_again, wait_for_node};
use crate::support::{
    disk::TestDisk,
    shop::{DATABASE_YAML, ShopLab},
};

const BUILT_YAML: &str = "
services:
  db: {build: ., init: true, restart: always, command: sleep 1000, volumes: ['data:/data', /more], secrets: [word]}
volumes: {data: {}}
secrets: {word: {file: word}}
";

fn write_built_project(shop: &ShopLab) {
    shop.write(".dockerignore", "*");
    shop.write("word", "secret");
    shop.write("Dockerfile", "FROM busybox\nRUN echo built >/built && mkdir /data && echo seed >/data/seed\n");
    shop.write("compose.yaml", BUILT_YAML);
}

/// Commands, each with another that shows its effect, and a part of that one's output.
const ACKNOWLEDGED: [[&str; 3]; 16] = [
    ["import root.tar imported", "run --rm --pull never imported echo runs", "runs"],
    // The last command commits the journal, and with it the new names of the blobs.
    ["save imported | hoist load; hoist volume create other", "run --rm --pull never imported echo runs", "runs"],
    ["build -t built .", "run --rm --pull never built cat /built", "built"],
    ["tag built tagged", "images", "tagged"],
    ["network create kept", "network ls", "kept"],
    ["volume create --label kind=kept plain", "volume inspect plain", "kept"],
    ["create --name one --init --restart unless-stopped busybox sleep 1000", "ps -a", "one"],
    ["start one", "exec one echo runs", "runs"],
    ["network connect kept one", "inspect one", "kept"],
    ["rename one two", "exec two echo runs", "runs"],
    ["stop two", "inspect -f '{{.State.Status}} {{.State.ExitCode}}' two", "exited 143"],
    ["rm two", "ps -aq | wc -l", "0"],
    ["job submit --hold busybox true", "job ls", "held"],
    ["job run busybox echo result", "job logs 2", "result"],
    ["up -d", "compose exec -T db cat /built /data/seed /run/secrets/word", "built\nseed\nsecret"],
    ["down -v", "volume ls --deleted", "shop_data"],
];

fn a_power_cut_loses_nothing_that_was_acknowledged(file_system: &str) {
    let shop = ShopLab::new(1, 0);
    write_built_project(&shop);
    shop.lab(&["stop", "m1"]).ok();
    let disk = TestDisk::with_cache(&shop.data_root("m1"), file_system);
    shop.lab(&["start", "m1"]).ok();

    for [command, probe, expected] in ACKNOWLEDGED {
        shop.m1(command).ok();
        shop.cut_power("m1", &disk);
        shop.lab(&["start", "m1"]).ok();
        shop.wait_for("m1", probe, expected);

        let warnings = shop.m1("info -f '{{.Warnings}}'").ok();
        assert!(!warnings.contains("damaged"), "after {command}: {warnings}");
    }
}

#[test]
fn a_power_cut_loses_nothing_on_ext4() {
    a_power_cut_loses_nothing_that_was_acknowledged("ext4");
}

#[test]
fn a_power_cut_loses_nothing_on_xfs() {
    a_power_cut_loses_nothing_that_was_acknowledged("xfs");
}

/// Lists a data root's files, except for the content of images, containers and volumes.
const LIST_FILES: &str = "find . \\( -name _data -o -name layers -o -name snapshots -o -name blobs -o -name tree \\) -prune \
    -o -type f -size +0 ! -name '*.log' ! -name hosts ! -name hostname ! -name resolv.conf -printf '%P\\n'";

#[test]
fn each_damaged_file_is_named_or_does_no_harm() {
    let shop = ShopLab::new(1, 0);
    write_built_project(&shop);
    shop.shell(
        "m1",
        "hoist up -d; hoist network create plain; echo row | hoist compose exec -T db tee /data/row /more/row",
    )
    .ok();
    shop.lab(&["kill", "m1"]).ok();
    // Now and then, the kill itself leaves such a file.
    fs::write(shop.data_root("m1").join("agent/.tmp-0123"), "{").unwrap();

    let root = shop.data_root("m1").display().to_string();
    let files = shop.shell("m1", &format!("cp -ax {root} sound; cd sound; {LIST_FILES}")).ok();
    let guide = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/files.md")).unwrap();
    assert!(files.lines().count() > 10, "{files}");

    for (file, damage) in files.lines().flat_map(|file| [(file, ""), (file, "\\377\\0{")]) {
        eprintln!("{file} becomes {damage:?}");
        shop.shell("m1", &format!("rm -r {root}; cp -ax sound {root}; printf '{damage}' >{root}/{file}")).ok();

        let started = shop.lab(&["start", "m1"]);
        if started.code == 0 && !file.ends_with("container.json") {
            shop.wait_for("m1", "compose exec -T db cat /data/row /more/row /run/secrets/word", "row\nrow\nsecret");
        } else {
            let said = started.stderr + &shop.m1("info -f '{{.Warnings}} {{.Swarm.Error}}'").stdout;
            assert!(said.contains(file), "{said}");
        }

        shop.lab(&["kill", "m1"]).ok();
        assert_eq!(shop.shell("m1", &format!("cat {root}/volumes/*/_data/row")).ok(), "row\nrow\n");
    }

    let is_listed = |file: &str| {
        let (directory, name) = file.rsplit_once('/').unwrap_or(("", file));
        let name = if name.starts_with(".tmp-") { ".tmp-*" } else { name };
        guide.contains(&format!("{name}`")) || guide.contains(&format!("`{directory}/*"))
    };
    assert_eq!(files.lines().filter(|file| !is_listed(file)).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_worker_with_a_damaged_identity_runs_its_tasks_and_says_what_to_do() {
    let shop = ShopLab::new(1, 1);
    shop.up(DATABASE_YAML).ok();
    let rows = shop.rows();

    for file in ["node.json", "node.key", "node.crt", "ca.crt"] {
        shop.lab(&["kill", "w1"]).ok();
        fs::write(shop.data_root("w1").join("cluster").join(file), "").unwrap();
        shop.lab(&["start", "w1"]).ok();

        shop.wait_for("w1", "exec shop-db-1 cat /data/rows", &rows);
        let error = shop.at("w1", "info -f '{{.Swarm.Error}}'").ok();
        assert!(error.contains(file) && error.contains("swarm leave"), "{error}");
        join_again(&shop, "w1", "worker");
        assert_eq!(shop.rows(), rows);
    }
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
        wait_for_node(&shop, "m3 Ready Reachable");
        before
    };
    shop.write("Dockerfile", "text");
    let older = restart_with(&|log| log, "first");
    restart_with(&|_| older.clone(), "second");
    restart_with(&|log| log[..log.len() / 2].to_vec(), "third");
    assert!(log.with_extension("redb.unusable").exists());
}
