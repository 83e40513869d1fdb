//! Data on the disks of users, which they unmount, rename and delete without telling Hoist.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::support::{
    disk::TestDisk,
    lab::TestLab,
    lab_registry::{LabRegistry, REGISTRY},
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
};

const TASK_ERRORS: &str = "service ps --no-trunc --format {{.Error}} shop_db";

fn one_machine() -> ShopLab {
    ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "0", "--no-swarm"]))
}

fn database_in(path: &str) -> String {
    DATABASE_YAML.replace("data:/data", &format!("{path}:/data")).replace("node.role == worker", "")
}

fn new_directory(parent: &Path, name: &str) -> PathBuf {
    let path = parent.join(name);
    fs::create_dir(&path).unwrap();
    path
}

#[test]
fn the_files_below_a_disk_that_is_not_mounted_are_not_taken_for_its_data() {
    let shop = one_machine();
    let disk = TestDisk::xfs(&new_directory(shop.path(), "disk"));
    shop.up(&database_in("./disk")).ok();
    shop.rows();
    shop.m1("compose stop").ok();

    drop(disk);
    assert!(shop.m1("compose run --rm db touch /data/hidden").stderr.contains("mount its disk"));
    assert!(!shop.path().join("disk/hidden").exists());

    shop.write("disk/rows", "outdated");
    assert!(shop.m1("up -d").fails(1).contains("has other files, because nothing is mounted at"));

    shop.shell("m1", "hoist volume forget ./disk; hoist up -d").ok();
    assert_eq!(shop.rows(), "outdated");
}

#[test]
fn a_rollback_does_not_create_a_renamed_directory_again() {
    let shop = one_machine();
    shop.up(&database_in("./old")).ok();
    let rows = shop.rows();

    shop.shell("m1", "hoist compose stop; mv old new").ok();
    assert!(!shop.up(&database_in("./new")).stderr.contains("starts without its data"));
    assert_eq!(shop.rows(), rows);

    let container = shop.m1("compose ps -q").ok();
    assert!(shop.m1("compose rollback").fails(1).contains("is missing"));
    assert_eq!(shop.m1("compose ps -q").ok(), container);

    shop.m1("compose stop").ok();
    assert!(shop.m1("compose rollback").fails(1).contains("is missing"));
    assert!(!shop.path().join("old").exists());
    shop.m1("up -d").ok();
    assert_eq!(shop.rows(), rows);
}

#[test]
fn no_change_stops_a_container_whose_successor_would_miss_its_data() {
    let outside = tempfile::tempdir().unwrap();
    let data = new_directory(outside.path(), "db");
    let shop = ShopLab::new(1, 1);
    let file = DATABASE_YAML.replace("data:/data", &format!("{}:/data", data.display()));
    shop.up(&file).ok();
    let rows = shop.rows();
    shop.up(&file.replace("1000", "2000")).ok();
    let container = shop.at("w1", "ps -q").ok();

    let away = data.with_file_name("away");
    fs::rename(&data, &away).unwrap();
    for change in [
        "up -d --force-recreate",
        "compose rollback",
        "service update -d --force shop_db",
        "service rollback -d shop_db",
    ] {
        let error = shop.m1(change).fails(1);
        assert!(error.contains("nothing was changed, because on node w1") && error.contains("is missing"), "{error}");
        assert_eq!(shop.at("w1", "ps -q").ok(), container, "{change}");
    }
    assert!(shop.m1("compose restart").fails(1).contains("is missing"));
    shop.m1("up -d").ok();
    assert_eq!(shop.at("w1", "ps -q").ok(), container);

    fs::rename(&away, &data).unwrap();
    shop.m1("compose rollback").ok();
    assert_eq!(shop.rows(), rows);
}

#[test]
fn a_volume_that_mounts_a_disk_of_its_node_keeps_its_service_there() {
    let shop = ShopLab::new(1, 2);
    let disk = TestDisk::xfs(&new_directory(shop.path(), "disk"));
    let device = disk.device();
    let volume = format!("data: {{driver_opts: {{type: xfs, device: {device}}}}}");
    shop.up(&DATABASE_YAML.replace("data: {}", &volume)).ok();
    let rows = shop.rows();
    let home = shop.node_of("shop_db");

    shop.m1(&format!("node update --availability drain {home}")).ok();
    shop.wait_for("m1", TASK_ERRORS, &format!("waiting for node {home}, which has its disk {device}"));

    shop.m1(&format!("volume forget --node {home} {device}")).ok();
    let other = if home == "w1" { "w2" } else { "w1" };
    shop.wait_for(other, "ps --format {{.Names}}", "shop-db-1");
    assert_eq!(shop.rows(), rows);
}

#[test]
fn the_next_node_creates_a_shared_directory_again_only_after_down() {
    // Other nodes never create what is in the project's directory.
    let outside = tempfile::tempdir().unwrap();
    let shop = ShopLab::new(1, 1);
    let _shared = TestDisk::fuse(&new_directory(outside.path(), "shared"));
    let data = outside.path().join("shared/db");
    shop.up(&database_in(&data.display().to_string())).ok();
    let rows = shop.rows();
    let home = shop.node_of("shop_db");

    fs::rename(&data, data.with_file_name("away")).unwrap();
    shop.m1(&format!("node update --availability drain {home}")).ok();
    shop.wait_for("m1", TASK_ERRORS, "is missing on this node");
    assert!(!data.exists());

    shop.shell("m1", "hoist down; hoist up -d").ok();
    assert_ne!(shop.rows(), rows);
}

#[test]
fn a_pool_of_local_disks_keeps_its_service_on_the_node() {
    let outside = tempfile::tempdir().unwrap();
    let shop = ShopLab::new(1, 1);
    let _pool = TestDisk::pool(&new_directory(outside.path(), "pool"));
    shop.up(&database_in(&outside.path().join("pool/db").display().to_string())).ok();
    let home = shop.node_of("shop_db");

    shop.m1(&format!("node update --availability drain {home}")).ok();
    shop.wait_for("m1", TASK_ERRORS, &format!("waiting for node {home}, which has its directory"));
}

#[test]
fn a_command_that_starts_nothing_does_not_give_up_a_renamed_directory() {
    let shop = one_machine();
    shop.up(&database_in("./data")).ok();
    let rows = shop.rows();

    shop.shell("m1", "mv data away; hoist up -d; hoist compose start").ok();
    assert!(shop.m1("restart shop-db-1").fails(1).contains("is missing"));
    assert_eq!(shop.rows(), rows);
}

#[test]
fn a_deleted_directory_is_given_up_only_once_a_pull_has_brought_a_new_image() {
    let flags = ["--managers", "1", "--workers", "0", "--no-swarm"];
    let shop = ShopLab::in_lab(TestLab::with_config(&LabRegistry::daemon_config(), &flags));
    let registry = LabRegistry::start(&shop);
    // The registry's images have a file named `/data`.
    let file = database_in("./db").replace("/data", "/db");
    let with_image = |name: &str| file.replace("busybox", &format!("{REGISTRY}/{name}"));

    registry.publish(&shop, "db", "1", 1);
    shop.up(&with_image("db")).ok();
    let rows = shop.path().join("db/rows");
    assert!(wait_until(|| rows.exists()));
    fs::remove_dir_all(shop.path().join("db")).unwrap();

    shop.up(&with_image("mistyped")).fails(1);
    shop.write("compose.yaml", &with_image("db"));
    shop.m1("up -d --pull always").ok();
    assert_eq!(shop.m1("compose data --format {{.State}}").ok(), "missing\n");

    registry.publish(&shop, "db", "2", 1);
    assert!(shop.m1("up -d --pull always 2>&1").ok().contains("starts without its data"));
    assert!(wait_until(|| rows.exists()));
}

#[test]
fn a_project_whose_directory_was_renamed_gets_no_second_writer() {
    let shop = one_machine();
    let shell = |script: &str| shop.shell("m1", &format!("unset COMPOSE_PROJECT_NAME; {script}"));
    let file = "services: {db: {image: busybox, init: true, command: sleep 1000, volumes: ['./rows:/data']}}";
    shell(&format!("mkdir -p blog/rows; echo \"{file}\" >blog/compose.yaml; cd blog; hoist up -d")).ok();

    // The same path in two projects is the user's choice.
    let warning = shell("cd blog; hoist compose -p other up -d 2>&1; hoist compose -p other down").ok();
    assert!(warning.contains("also runs in project blog"), "{warning}");

    let refused = shell("mv blog myblog; cd myblog; hoist up -d").fails(1);
    assert!(refused.contains("hoist compose -p blog down"), "{refused}");
    shell("cd myblog; hoist compose create").fails(1);
    assert!(shell("cd myblog; hoist compose run --rm db true").fails(125).contains("hoist compose -p blog down"));
    shell("cd myblog; hoist compose -p blog run --rm db true").ok();
    assert_eq!(shop.m1("ps -a --format {{.Names}}").ok(), "blog-db-1\n");

    shell("hoist compose -p blog down; cd myblog; hoist up -d").ok();
}

#[test]
fn a_service_returns_to_its_data_on_a_paused_node() {
    let shop = ShopLab::new(1, 1);
    shop.up(&format!("x-hoist-backup: {{to: offsite, mode: stop}}\n{DATABASE_YAML}")).ok();
    let rows = shop.rows();
    let container = || shop.at("w1", "inspect -f '{{.State.Running}} {{.State.StartedAt}}' shop-db-1").stdout;
    let before = container();

    shop.shell("m1", "hoist backup target add offsite $PWD/offsite; hoist node update --availability pause w1").ok();
    shop.m1("backup run shop").ok();

    assert!(wait_until(|| container() != before && container().starts_with("true")));
    assert!(shop.rows().starts_with(&rows));
}

#[test]
fn a_prune_keeps_the_volume_that_a_service_had_before_a_typing_error() {
    let shop = one_machine();
    shop.up(&database_in("data")).ok();
    shop.m1("compose exec -T db sh -c 'echo precious >/data/rows'").ok();
    shop.up(&database_in("dtaa").replace("{data: {}}", "{dtaa: {}}")).ok();

    assert!(shop.m1("volume prune -af 2>&1").ok().contains("Kept volume shop_data"));
    shop.m1("compose rollback 1").ok();
    assert_eq!(shop.rows(), "precious\n");

    shop.m1("volume rm shop_dtaa").ok();
}
