//! What a backup covers, and that all of it shows one moment.

use super::{host_with_project, shell};
use crate::support::{
    TestHost,
    disk::TestDisk,
    lab::TestLab,
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
};

const ALL_KINDS_YAML: &str = "
name: shop
x-hoist-backup: {to: offsite, exclude: [/cache]}
services:
  db: {image: busybox, init: true, command: sleep 1000, volumes: ['data:/named', './files:/relative', /anonymous, /cache]}
  scratch: {image: busybox, init: true, command: sleep 1000, volumes: [/tmp], x-hoist-backup: false}
volumes: {data: {}}
";
const NOTES: &str = "/named/note /relative/note /anonymous/note";

fn write_notes(host: &TestHost, text: &str) {
    shell(host, &format!("echo {text} | hoist compose exec -T db tee {NOTES} /cache/note")).ok();
}

fn notes(host: &TestHost) -> String {
    shell(host, &format!("hoist up -d --wait >&2; hoist compose exec -T db cat {NOTES}")).ok()
}

#[test]
fn an_excluded_path_that_is_no_mount_gets_a_warning() {
    let host = host_with_project(ALL_KINDS_YAML);
    let up_with = |paths: &str| {
        let exclude =
            format!("sed -i 's|exclude: .*|exclude: [{paths}]}}|; s|, /cache]}}|, /named/cache]}}|' compose.yaml");
        shell(&host, &format!("{exclude}; hoist up -d --wait 2>&1")).ok()
    };

    assert!(!up_with("/named/cache/, /elsewhere").contains("exclude"));
    assert!(up_with("/named/spool").contains("backups of service shop_db include /named/spool"));
}

#[test]
fn a_policy_of_a_project_covers_directories_and_anonymous_volumes() {
    let host = host_with_project(ALL_KINDS_YAML);
    write_notes(&host, "good");
    let listed = shell(&host, "hoist backup run shop >&2; hoist backup ls --format '{{.Volume}}' | sort").ok();
    assert_eq!(listed, "shop_data\nshop_db:/anonymous\nshop_db:/relative\n");

    write_notes(&host, "bad");
    assert!(shell(&host, "hoist backup restore shop_db").fails(1).contains("in use"));
    shell(&host, "hoist compose stop; hoist backup restore shop_data --only").ok();
    assert_eq!(notes(&host), "good\nbad\nbad\n");

    shell(&host, "hoist compose stop; hoist backup restore shop_data").ok();
    assert_eq!(notes(&host), "good\ngood\ngood\n");
    assert_eq!(shell(&host, "cat files-replaced-*/note").ok(), "bad\n");

    shell(&host, "hoist down -v; rm -r files; hoist backup restore shop").ok();
    assert_eq!(notes(&host), "good\ngood\ngood\n");
}

#[test]
fn a_spare_machine_restores_into_its_own_directory() {
    let production = host_with_project(ALL_KINDS_YAML);
    write_notes(&production, "older");
    shell(&production, "hoist backup run shop").ok();
    write_notes(&production, "newer");

    let spare = TestHost::new();
    spare.busybox();
    spare.write("compose.yaml", ALL_KINDS_YAML);
    let there = production.path().display();
    shell(&spare, &format!("hoist backup target add offsite {there}/offsite --key-stdin <{there}/key")).ok();
    shell(&spare, "hoist backup restore shop").fails(1);

    shell(&spare, "hoist compose create; hoist backup restore shop").ok();
    assert_eq!(notes(&spare), "older\n".repeat(3));
    assert_eq!(notes(&production), "newer\n".repeat(3));

    write_notes(&spare, "rehearsed");
    shell(&spare, "hoist backup run shop").ok();
    let said = shell(&production, "hoist compose stop; hoist backup restore shop 2>&1").ok();
    assert!(said.contains("is from another cluster"), "{said}");
    assert_eq!(notes(&production), "older\n".repeat(3));
}

#[test]
fn the_restore_of_a_project_leaves_out_its_former_services() {
    let service =
        |mount: &str| format!("{{image: busybox, init: true, command: sleep 1000, volumes: ['{mount}:/data']}}");
    let project = |services: String| format!("name: shop\nx-hoist-backup: {{to: offsite}}\nservices: {{{services}}}");
    let host = host_with_project(&project(format!("old: {}, dev: {}", service("./files"), service("./src"))));
    shell(&host, "echo first | tee files/note src/note; hoist backup run shop").ok();

    host.write("compose.yaml", &project(format!("new: {}", service("./files"))));
    shell(
        &host,
        "hoist up -d --remove-orphans; echo second | tee files/note src/note; hoist backup run shop_new:/data",
    )
    .ok();
    shell(&host, "hoist backup drill shop --command 'grep second /data/note'").ok();

    shell(&host, "echo third | tee files/note src/note; hoist compose stop; hoist backup restore shop").ok();
    assert_eq!(shell(&host, "cat files/note src/note").ok(), "second\nthird\n");

    shell(&host, "hoist backup target add inner $PWD/files/inner").ok();
    for command in ["run", "restore"] {
        assert!(
            shell(&host, &format!("hoist backup {command} shop")).fails(1).contains("contains backup target inner")
        );
    }
}

#[test]
fn the_restore_of_a_project_fails_after_it_has_left_out_a_dump() {
    let host = host_with_project(&ALL_KINDS_YAML.replace("false", "{to: offsite, dump: {command: echo rows}}"));
    write_notes(&host, "good");

    let why = shell(&host, "hoist backup run shop; hoist down -v; hoist backup restore shop").fails(1);
    assert!(why.contains("shop_scratch:/tmp is a dump"), "{why}");
    assert_eq!(notes(&host), "good\n".repeat(3));
}

/// The replicas take turns, so at any moment their counts differ by at most one.
const TURNS: &str = "while :; do
    until rm /turn/$NODE 2>/dev/null; do sleep 0.01; done
    echo >>/data/count
    [ $NODE = m1 ] && touch /turn/w1 || touch /turn/m1
done";

#[test]
fn the_replicas_on_all_nodes_are_copied_at_one_moment() {
    let shop = ShopLab::new(1, 1);
    let turn = shop.traces().display();
    std::fs::write(shop.traces().join("script"), TURNS).unwrap();
    shop.shell("m1", &format!("touch {turn}/m1; hoist backup target add offsite $PWD/offsite")).ok();
    shop.up(&format!(
        "services:
  db:
    image: busybox
    init: true
    command: sh /turn/script
    environment: {{NODE: '{{{{.Node.Hostname}}}}'}}
    volumes: ['data:/data', '{turn}:/turn']
    deploy: {{mode: global}}
    x-hoist-backup: {{to: offsite}}
volumes: {{data: {{}}}}"
    ))
    .ok();

    let count = |node: &str| {
        let file = shop.path().join(format!("d/lab/lab/{node}/volumes/shop_data/_data/count"));
        file.metadata().map_or(0, |file| file.len())
    };
    assert!(wait_until(|| count("w1") > 20));
    shop.shell("m1", "hoist backup run shop_db; hoist compose stop").ok();
    let latest = count("w1");

    shop.m1("backup restore shop_db").ok();
    assert!((20..latest).contains(&count("w1")) && count("m1") - count("w1") <= 1, "{:?}", ["m1", "w1"].map(count));
}

#[test]
fn holes_and_links_survive_a_restore() {
    let host = super::host_with_notes("{to: offsite}");
    let fill = "cd /data; truncate -s 100M sparse; echo end >>sparse; ln sparse hard; ln -s /nowhere soft";
    shell(&host, &format!("hoist compose exec -T db sh -c '{fill}'")).ok();
    shell(&host, "hoist backup run shop_data; hoist backup restore shop_data --as copy").ok();

    let describe = "stat -c \"%s %h\" sparse; tail -c 4 hard; readlink soft; test $(du -sk | cut -f1) -lt 10000";
    let described = shell(&host, &format!("hoist run --rm -v copy:/data -w /data busybox sh -c '{describe}'")).ok();
    assert_eq!(described, "104857604 2\nend\n/nowhere\n");
}

#[test]
fn a_cluster_that_is_held_at_the_former_protocol_backs_up_and_restores() {
    let config = serde_json::json!({"cluster-protocol": 13});
    let shop = ShopLab::in_lab(TestLab::with_config(&config, &["--managers", "1", "--workers", "1"]));
    shop.up(DATABASE_YAML).ok();
    let rows = shop.rows();

    shop.shell("m1", "hoist backup target add offsite $PWD/offsite; hoist backup run shop_data").ok();
    shop.shell("m1", "echo bad | hoist compose exec -T db tee /data/rows; hoist compose stop").ok();
    shop.shell("m1", "hoist backup restore shop_data; hoist compose start").ok();
    assert_eq!(shop.rows(), rows);
}

#[test]
fn a_restore_with_restart_replaces_every_kind_of_data_under_a_running_service() {
    let host = host_with_project(ALL_KINDS_YAML);
    let read = format!("hoist compose exec -T db cat {NOTES}");
    write_notes(&host, "good");
    shell(&host, "hoist backup run shop").ok();
    write_notes(&host, "bad");

    shell(&host, "hoist run -d --init --name other -v shop_data:/data busybox sleep 1000").ok();
    assert!(shell(&host, "hoist backup restore shop_db --restart").fails(1).contains("in use by container other"));
    assert_eq!(shell(&host, &read).ok(), "bad\nbad\nbad\n");

    shell(&host, "hoist rm -f other; hoist backup restore shop_db --restart").ok();
    assert_eq!(shell(&host, &read).ok(), "good\ngood\ngood\n");
}

#[test]
fn a_restore_takes_the_newest_backup_of_a_directory_that_was_mounted_elsewhere_meanwhile() {
    let host = host_with_project(ALL_KINDS_YAML);
    let remount = |from: &str, to: &str| format!("sed -i s,:/{from},:/{to}, compose.yaml; hoist up -d --wait");
    shell(&host, "echo first >files/note; hoist backup run shop").ok();
    shell(&host, &format!("echo second >files/note; {}; hoist backup run shop", remount("relative", "mistyped"))).ok();
    shell(&host, &format!("{}; echo bad >files/note", remount("mistyped", "relative"))).ok();

    shell(&host, "hoist backup restore shop --restart").ok();

    assert_eq!(shell(&host, "hoist compose exec -T db cat /relative/note").ok(), "second\n");
}

#[test]
fn a_dump_on_a_service_without_data_gets_a_warning() {
    let host = host_with_project(ALL_KINDS_YAML);
    let web = "  web: {image: busybox, init: true, command: sleep 1000, x-hoist-backup: {to: offsite, dump: {service: db, command: date}}}";
    host.write("compose.yaml", &ALL_KINDS_YAML.replace("services:", &format!("services:\n{web}")));

    let messages = shell(&host, "hoist up -d --wait 2>&1").ok();

    assert!(messages.contains("the dump of service shop_web is never made"), "{messages}");
}

/// Returns a project whose note `later` a restore has replaced by `good`, and the name of its anonymous volume with a note.
fn after_restore() -> (TestHost, String) {
    let host = host_with_project(ALL_KINDS_YAML);
    write_notes(&host, "good");
    shell(&host, "hoist backup run shop").ok();
    write_notes(&host, "later");
    shell(&host, "hoist backup restore shop_db --restart").ok();

    let name = r#"{{range .Mounts}}{{if eq .Destination "/anonymous"}}{{.Name}}{{end}}{{end}}"#;
    let anonymous = host.hoist(&["inspect", "-f", name, "shop-db-1"]).ok().trim().to_owned();
    (host, anonymous)
}

#[test]
fn undelete_with_replace_undoes_a_restore_and_then_itself() {
    let (host, anonymous) = after_restore();
    let exchange = format!("for name in shop_data {anonymous}; do hoist volume undelete $name --replace; done");
    assert!(shell(&host, &exchange).fails(1).contains("in use"));

    shell(&host, &format!("hoist compose stop db; {exchange}")).ok();
    assert_eq!(notes(&host), "later\ngood\nlater\n");

    shell(&host, &format!("hoist compose stop db; {exchange}")).ok();
    assert_eq!(notes(&host), "good\ngood\ngood\n");
}

#[test]
fn an_anonymous_volume_that_a_restore_has_replaced_returns_to_its_service() {
    for undo in ["hoist volume rm $name; hoist volume undelete $name", "hoist volume undelete $name --replace"] {
        let (host, anonymous) = after_restore();

        shell(&host, &format!("name={anonymous}; hoist down; {undo}")).ok();

        assert_eq!(notes(&host), "good\ngood\nlater\n", "{undo}");
    }
}

#[test]
fn a_restore_warns_if_it_takes_one_service_from_an_earlier_run_than_another() {
    let host = host_with_project(&ALL_KINDS_YAML.replace(", x-hoist-backup: false", ""));
    shell(&host, "seq 10000 >files/large; hoist compose exec -T scratch touch /tmp/note; hoist backup run shop").ok();
    shell(&host, "rm files/large; hoist backup run shop").ok();

    let said = shell(&host, "hoist backup restore shop --restart 2>&1").ok();

    assert!(said.contains("so they may not match"), "{said}");
}

/// Returns a stopped database with this many of its disk's 16 MiB in `/data/large`, and an older volume in the trash.
fn database_beside_deleted_volume(mebibytes: u32) -> (TestDisk, ShopLab) {
    let shop = ShopLab::new(1, 0);
    let disk = TestDisk::tmpfs(&shop.data_root("m1").join("volumes"), "16m");
    let file = DATABASE_YAML.replace("node.role == worker", "node.role == manager");
    shop.up(&file).ok();
    shop.m1("down -v").ok();

    shop.up(&file).ok();
    shop.m1(&format!("compose exec -T db dd if=/dev/urandom of=/data/large bs=1M count={mebibytes}")).ok();
    shop.m1("compose stop").ok();
    (disk, shop)
}

#[test]
fn undelete_does_not_replace_files_that_the_trash_could_not_keep() {
    let (disk, shop) = database_beside_deleted_volume(15);

    let refusal = shop.m1("volume undelete shop_data --replace").fails(1);

    assert!(refusal.contains("the trash could not keep") && refusal.contains("--as"), "{refusal}");
    shop.m1("run --rm -v shop_data:/data:ro busybox test -e /data/large").ok();
    drop(disk);
}

#[test]
fn the_trash_keeps_its_latest_deletion_although_that_exceeds_its_share_of_the_disk() {
    let (disk, shop) = database_beside_deleted_volume(6);

    for (deletion, undo) in [("volume undelete shop_data --replace", "--replace"), ("down -v", "")] {
        shop.m1(deletion).ok();
        // The daemon sweeps the trash when it starts.
        shop.lab(&["stop", "m1"]).ok();
        shop.lab(&["start", "m1"]).ok();

        shop.m1(&format!("volume undelete shop_data {undo}")).ok();
        shop.m1("run --rm -v shop_data:/data:ro busybox test -e /data/large").ok();
    }
    drop(disk);
}
