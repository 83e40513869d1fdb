//! Volumes that move to another node with their services, whatever fails meanwhile.

use std::{fs, path::PathBuf, thread};

use crate::support::{disk::TestDisk, postgres, shop::ShopLab, wait_until};

/// Counts in its volume, and notes each number outside of it afterwards. It takes `stop_grace_period` to stop.
const COUNTER_YAML: &str = "
services:
  db:
    image: busybox
    restart: always
    stop_grace_period: 3s
    command: sh -c 'while :; do n=$$(cat /proc/sys/kernel/random/uuid); echo $$n >>/data/rows && echo $$n >>/trace/acknowledged; sleep 0.05; done'
    volumes: ['data:/data', 'TRACE:/trace']
    deploy: {placement: {constraints: [node.role == worker]}}
volumes: {data: {}}
";

/// Counts in all pages of a mapped file without ever syncing it, and prints the counts at its start and its end.
const MAPPER_SOURCE: &str = r#"
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>
enum { PAGES = 256, STEP = 512, BYTES = PAGES * 4096 };
static volatile sig_atomic_t stopping;
static void stop(int signal) { stopping = signal; }
static void print(long *counts) {
    long sum = 0;
    for (int page = 0; page < PAGES; page++) sum += counts[page * STEP];
    printf("%ld\n", sum);
    fflush(stdout);
}
int main(void) {
    int file = open("/data/counts", O_RDWR | O_CREAT, 0600);
    if (lseek(file, 0, SEEK_END) == 0 && ftruncate(file, BYTES)) return 1;
    long *counts = mmap(0, BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    signal(SIGTERM, stop);
    print(counts);
    for (int page = 0; !stopping; page = (page + 1) % PAGES, usleep(1000)) counts[page * STEP]++;
    print(counts);
}
"#;

fn volumes_of(shop: &ShopLab, node: &str) -> PathBuf {
    shop.path().join("d/lab/lab").join(node).join("volumes")
}

fn trace(shop: &ShopLab, name: &str) -> Vec<String> {
    crate::support::observed(fs::read_to_string(shop.traces().join(name)))
        .unwrap_or_default()
        .lines()
        .map(Into::into)
        .collect()
}

/// Starts a project on `w1`.
fn start(shop: &ShopLab, file: &str) {
    shop.shell("m1", "hoist node update --availability pause w2").ok();
    shop.up(&file.replace("TRACE", &shop.traces().display().to_string())).ok();
    assert_eq!(shop.node_of("shop_db"), "w1");
    shop.m1("node update --availability active w2").ok();
}

fn add_ballast(shop: &ShopLab, megabytes: u32) {
    shop.m1(&format!("compose exec -T db dd if=/dev/urandom of=/data/ballast bs=1M count={megabytes}")).ok();
}

#[track_caller]
fn wait_for_more_rows(shop: &ShopLab) {
    let before = trace(shop, "acknowledged").len();
    assert!(
        wait_until(|| trace(shop, "acknowledged").len() > before + 5),
        "{:#?}",
        shop.m1("service ps --no-trunc shop_db")
    );
}

/// Checks that the counter runs on the only node that has its volume, with all its rows. Returns that node.
#[track_caller]
fn only_copy(shop: &ShopLab) -> &'static str {
    let holders = || {
        ["w1", "w2"].into_iter().filter(|node| volumes_of(shop, node).join("shop_data").exists()).collect::<Vec<_>>()
    };
    assert!(
        wait_until(|| holders().len() == 1 && shop.nodes_of("shop_db") == holders()),
        "{:?}: {:#?}",
        holders(),
        shop.m1("service ps --no-trunc shop_db")
    );
    wait_for_more_rows(shop);
    let (node, acknowledged) = (holders()[0], trace(shop, "acknowledged"));
    let stored = fs::read_to_string(volumes_of(shop, node).join("shop_data/_data/rows")).unwrap();
    assert_eq!(acknowledged.iter().find(|row| !stored.contains(*row)), None, "a row is lost");
    node
}

#[test]
fn postgres_under_load_follows_a_drain_with_every_transaction() {
    let shop = ShopLab::new(1, 2);
    shop.on("m1", &postgres::import_arguments(shop.path(), "postgres").iter().map(String::as_str).collect::<Vec<_>>())
        .ok();
    let file = "
x-client: &client {image: postgres, init: true, environment: {PGHOST: db}, deploy: {placement: {constraints: [node.role == manager]}}}
services:
  db:
    image: postgres
    stop_signal: SIGINT
    volumes: ['data:/var/lib/postgresql/data']
    deploy: {placement: {constraints: [node.role == worker]}}
  load:
    <<: *client
    command: sh -c 'until pgbench -i; do sleep 1; done; while :; do pgbench -n -c 2 -R 100 -T 100; sleep 0.2; done'
  client:
    <<: *client
    volumes: ['TRACE:/trace']
    command: sh -c 'until psql -c \"create table rows (id serial)\"; do sleep 1; done; while :; do psql -qAtc \"insert into rows default values returning id\" >>/trace/acknowledged; sleep 0.05; done'
volumes: {data: {x-hoist-move: on-drain}}
";
    start(&shop, file);
    let query = |text: &str| shop.m1(&format!("compose exec -T db psql -Atc '{text}'")).stdout;
    assert!(
        wait_until(|| query("select count(*) > 20 from pgbench_history") == "t\n"),
        "{}",
        shop.m1("compose logs").stdout
    );
    wait_for_more_rows(&shop);

    shop.m1("node update --availability drain w1").ok();
    assert!(wait_until(|| shop.nodes_of("shop_db") == ["w2"]), "{:#?}", shop.m1("service ps --no-trunc shop_db"));
    wait_for_more_rows(&shop);
    let (acknowledged, stored) = (trace(&shop, "acknowledged"), query("select id from rows"));
    assert_eq!(acknowledged.iter().find(|id| !stored.lines().any(|line| line == *id)), None);
    assert_eq!(
        query("select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)"),
        "t\n"
    );
    assert!(wait_until(|| shop.at("w1", "volume ls -q").ok().is_empty()));
}

#[test]
fn a_move_keeps_writes_through_mmap_and_all_attributes() {
    let shop = ShopLab::new(1, 2);
    shop.write("mapper.c", MAPPER_SOURCE);
    shop.write("Dockerfile", "FROM busybox\nCOPY mapper /bin/\n");
    shop.shell("m1", "mkdir image; cc -static -o image/mapper mapper.c; hoist build -q -t mapper -f Dockerfile image")
        .ok();
    let file = "
services:
  db:
    image: mapper
    command: sh -c 'exec mapper >>/trace/counts'
    volumes: ['data:/data', 'other:/other', 'TRACE:/trace']
    deploy: {placement: {constraints: [node.role == worker]}}
volumes: {data: {}, other: {}}
";
    start(&shop, file);
    let [source, target] = ["w1", "w2"].map(|node| volumes_of(&shop, node).display().to_string());
    let fill = format!(
        "cd {source}/shop_other/_data; mkdir -m 2750 dir; echo text >dir/file; ln dir/file hard; ln -s /etc soft; mkfifo pipe
        truncate -s 1G sparse; chown 7:8 dir/file; chmod 4755 dir/file; touch -d 2001-01-01 dir
        python3 -c 'import os; os.setxattr(\"hard\", \"user.note\", b\"kept\")'"
    );
    shop.shell("m1", &fill).ok();
    let refusal = shop.m1("volume move shop_data m1").fails(1);
    assert!(refusal.contains("service shop_db mounts it, and cannot follow") && refusal.contains("allow both nodes"));
    assert!(shop.m1("volume move shop_data w1").fails(1).contains("there already"));

    assert_eq!(shop.m1("volume move shop_data w2").ok(), "Moved to w2\n");
    assert!(wait_until(|| trace(&shop, "counts").len() == 3), "{:#?}", shop.m1("service ps --no-trunc shop_db"));
    let counts = trace(&shop, "counts");
    assert!(counts[1] == counts[2] && counts[1] != "0", "{counts:?}");
    let compare = format!("rsync -aHAXScni --delete {source}/.deleted/*-shop_other/_data/ {target}/shop_other/_data/");
    assert_eq!(shop.shell("m1", &compare).ok(), "");
    assert_eq!(shop.at("w1", "volume ls -q").ok(), "");
    assert!(shop.at("w1", "system df --format '{{.Type}} {{.TotalCount}}'").ok().ends_with("Replaced Volumes 2\n"));

    shop.m1("volume move shop_other w1").ok();
    assert!(wait_until(|| trace(&shop, "counts").len() == 5));
    assert_eq!((&trace(&shop, "counts")[3], shop.node_of("shop_db").as_str()), (&trace(&shop, "counts")[4], "w1"));
}

#[test]
fn data_passes_through_the_leader_only_if_the_nodes_cannot_reach_each_other() {
    const BALLAST_MEGABYTES: u32 = 16;
    let shop = ShopLab::new(1, 2);
    start(&shop, &COUNTER_YAML.replace("3s", "0s"));
    add_ballast(&shop, BALLAST_MEGABYTES);

    let received_by_leader = || -> u64 {
        let counters = shop.lab(&["exec", "m1", "cat", "/proc/net/dev"]).ok();
        let line = counters.lines().find_map(|line| line.trim_start().strip_prefix("eth0:")).unwrap();
        line.split_whitespace().next().unwrap().parse().unwrap()
    };
    let is_relayed_to = |node: &str| {
        let before = received_by_leader();
        shop.m1(&format!("volume move shop_data {node}")).ok();
        assert_eq!(only_copy(&shop), node);
        received_by_leader() - before >= u64::from(BALLAST_MEGABYTES) << 20
    };
    assert!(!is_relayed_to("w2"));

    shop.lab(&["cut", "w1", "--from", "w2"]).ok();
    assert!(is_relayed_to("w1"));
}

/// Kills a machine during the first pass of a move, and again while the service is being stopped.
fn survives_the_loss_of(managers: usize, victim: impl Fn(&ShopLab, &str, &str) -> String) {
    let shop = ShopLab::new(managers, 2);
    start(&shop, COUNTER_YAML);
    add_ballast(&shop, 8);
    for state in ["Copying", "Stopping its services"] {
        let from = only_copy(&shop);
        let to = if from == "w1" { "w2" } else { "w1" };
        let victim = victim(&shop, from, to);
        shop.lab(&["slow", from, "--rate", "2m"]).ok();
        shop.write("progress", "");
        let progress = || fs::read_to_string(shop.path().join("progress")).unwrap();
        thread::scope(|scope| {
            let command = format!(
                "until hoist volume move shop_data {to} >progress 2>&1 || ! grep -q 'not finished\\|not ready' progress || [ $((n += 1)) = 100 ]; do sleep 0.3; done"
            );
            let shop = &shop;
            scope.spawn(move || shop.shell("m1", &command));
            assert!(wait_until(|| progress().contains(state)), "{}", progress());
            shop.lab(&["kill", &victim]).ok();
            shop.lab(&["heal"]).ok();
            shop.lab(&["start", &victim]).ok();
        });
    }
    let to = if only_copy(&shop) == "w1" { "w2" } else { "w1" };
    assert!(
        wait_until(|| shop.m1(&format!("volume move shop_data {to}")).code == 0),
        "{:#?}",
        shop.m1(&format!("volume move shop_data {to}"))
    );
    assert_eq!(only_copy(&shop), to);
}

#[test]
fn a_move_survives_the_loss_of_its_source() {
    survives_the_loss_of(1, |_, from, _| from.to_owned());
}

#[test]
fn a_move_survives_the_loss_of_its_target() {
    survives_the_loss_of(1, |_, _, to| to.to_owned());
}

#[test]
fn a_move_survives_the_loss_of_the_leader() {
    survives_the_loss_of(3, |shop, _, _| {
        let line = "node ls --format '{{.Hostname}} {{.ManagerStatus}}'";
        shop.wait_for("m1", line, "Leader");
        shop.m1(line).ok().lines().find_map(|line| line.strip_suffix(" Leader")).unwrap().to_owned()
    });
}

#[test]
fn a_volume_stays_if_the_target_is_full_or_has_one_of_its_name() {
    let shop = ShopLab::new(1, 2);
    shop.lab(&["stop", "w2"]).ok();
    let disk = TestDisk::tmpfs(&volumes_of(&shop, "w2"), "4m");
    shop.lab(&["start", "w2"]).ok();
    shop.wait_for("m1", "node ls --format '{{.Hostname}} {{.Status}}'", "w2 Ready");
    start(&shop, COUNTER_YAML);
    add_ballast(&shop, 8);
    let why = shop.m1("volume move shop_data w2").fails(1);
    assert!(why.contains("stays where it was") && why.contains("node w2"), "{why}");

    // Now it fits at first, and the disk fills up during the copy.
    disk.grow("12m");
    shop.lab(&["slow", "w1", "--rate", "2m"]).ok();
    let filler = volumes_of(&shop, "w2").join("filler");
    let script = format!(
        "hoist volume move shop_data w2 2>progress & for _ in $(seq 300); do grep -qs Copying progress && break; sleep 0.1; done
        head -c 12M /dev/zero >{} || true; wait $! || cat progress",
        filler.display()
    );
    let why = shop.shell("m1", &script).ok();
    assert!(why.contains("stays where it was"), "{why}");
    assert_eq!(only_copy(&shop), "w1");
    fs::remove_file(filler).unwrap();
    assert!(
        wait_until(|| crate::support::observed(fs::read_dir(volumes_of(&shop, "w2")).unwrap().count()) == 0),
        "the partial copy is removed"
    );

    shop.at("w2", "volume create shop_data").ok();
    fs::write(volumes_of(&shop, "w2").join("shop_data/_data/own"), "text").unwrap();
    shop.m1("volume move shop_data w2").fails(1);
    assert!(volumes_of(&shop, "w2").join("shop_data/_data/own").exists());
    assert_eq!(shop.node_of("shop_db"), "w1");
}

#[test]
fn a_volume_that_only_an_earlier_release_has_mounted_does_not_keep_its_service_on_a_drained_node() {
    let shop = ShopLab::new(1, 1);
    let file = "
services:
  db: {image: busybox, init: true, command: COMMAND, volumes: [MOUNTS], deploy: {update_config: {failure_action: rollback}}}
volumes: {data: {x-hoist-move: on-drain}, log: {}}
";
    shop.up(&file.replace("COMMAND", "sleep 1000").replace("MOUNTS", "'data:/data'")).ok();
    let first = shop.node_of("shop_db");
    let failed = shop.up(&file.replace("COMMAND", "'false'").replace("MOUNTS", "'data:/data', 'log:/log'"));
    assert!(failed.stderr.contains("rolled back"), "{failed:#?}");

    shop.m1(&format!("node update --availability drain --wait {first}")).ok();

    assert_ne!(shop.node_of("shop_db"), first);
}
