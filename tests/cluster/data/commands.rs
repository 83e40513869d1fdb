//! What users do with data on purpose: look at it, reset it, give it up and bring it back.

use std::{fs, thread};

use crate::support::{
    lab::TestLab,
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
};

/// Adds a line to each of its three sources whenever it starts.
const COUNTING_YAML: &str = "
services:
  db:
    image: busybox
    init: true
    command: sh -c 'for place in named anonymous directory; do echo start >>/$$place/starts; done; touch /ready; exec sleep 1000'
    healthcheck: {test: [CMD, test, -e, /ready], interval: 100ms}
    volumes: ['data:/named', /anonymous, './data:/directory']
volumes: {data: {}}
";

pub(super) fn one_machine(config: &serde_json::Value) -> ShopLab {
    let shop = ShopLab::in_lab(TestLab::with_config(config, &["--managers", "1", "--workers", "0", "--no-swarm"]));
    shop.write("compose.yaml", COUNTING_YAML);
    shop.m1("up -d --wait").ok();
    shop
}

/// Runs a script and `up`; returns which of the three sources have started afresh, and the messages.
fn fresh_after(shop: &ShopLab, script: &str) -> (String, String) {
    let marks = "for place in named anonymous directory; do touch /$place/mark; done";
    shop.m1(&format!("compose exec -T db sh -c '{marks}'")).ok();
    let done = shop.shell("m1", &format!("{script}; hoist up -d --wait"));
    assert_eq!(done.code, 0, "{script}: {}", done.stderr);

    let unmarked = "for place in named anonymous directory; do test -e /$place/mark || echo $place; done | xargs";
    (shop.m1(&format!("compose exec -T db sh -c '{unmarked}'")).ok().trim().to_owned(), done.stderr)
}

#[test]
fn the_usual_ways_to_reset_a_database_need_no_new_flag() {
    let shop = one_machine(&serde_json::json!({}));
    for (script, fresh) in [
        ("hoist down -v", "named anonymous"),
        ("hoist down; hoist volume rm shop_data", "named anonymous"),
        ("hoist down; hoist volume prune -af", "named anonymous"),
        ("hoist down; rm -r data", "anonymous directory"),
        ("rm -r data; hoist compose restart", "directory"),
        ("rm -r data; hoist up -d --force-recreate", "directory"),
        ("hoist compose stop; rm data/*", "directory"),
        ("hoist compose stop; rm -r data; hoist compose run --rm db touch /directory/new", "directory"),
        ("hoist compose rm -sfv; hoist volume rm shop_data", "named anonymous"),
        ("hoist rm -fv shop-db-1; hoist volume prune -af", "named anonymous"),
        ("hoist up -d --renew-anon-volumes", "anonymous"),
        ("hoist compose stop; hoist container prune -f; hoist volume rm shop_data", "named"),
        ("hoist compose stop; hoist system prune -f --volumes; hoist volume prune -af", ""),
    ] {
        assert_eq!(fresh_after(&shop, script).0, fresh, "{script}");
    }

    let (fresh, messages) = fresh_after(&shop, "hoist compose stop; rm -r data");
    assert!(fresh == "directory" && messages.contains("was deleted; service shop_db starts without"), "{messages}");
}

#[test]
fn compose_data_lists_every_source_with_its_size_and_backup() {
    let shop = one_machine(&serde_json::json!({}));
    shop.m1(&format!("backup target add disk {}/backups", shop.path().display())).ok();
    let backup = shop.m1("backup run shop_data");
    assert!(backup.stderr.contains("leave out what service shop_db writes to /"), "{backup:?}");

    let rows = shop.m1("compose data --format '{{.Name}} {{.Path}} {{.Kind}} {{.Node}} {{.State}} {{gt .Bytes 0}} {{eq .LastBackup \"none\"}}'");
    let expected = "db /anonymous anonymous volume m1 present true true
db /directory directory m1 present true true
db /named volume m1 present true false
";
    assert_eq!(rows.ok(), expected);
    assert!(shop.m1("compose -p other data").fails(1).contains("no such project"));
}

#[test]
fn deleted_volumes_come_back_until_they_are_pruned() {
    let shop = one_machine(&serde_json::json!({}));
    shop.shell("m1", "hoist down -v; hoist up -d --wait").ok();
    assert!(shop.m1("volume undelete shop_data").fails(1).contains("--as"));

    assert_eq!(shop.m1("volume undelete shop_data --as before").ok(), "before\n");
    assert_eq!(shop.m1("run --rm -v before:/before busybox cat /before/starts").ok(), "start\n");
    assert_eq!(shop.m1("volume ls --deleted --format {{.Cause}}").ok(), "down --volumes\n");

    shop.shell("m1", "hoist volume rm before; hoist volume prune -f").ok();
    assert_eq!(shop.m1("volume ls --deleted -q").ok(), "");
    assert!(shop.m1("volume undelete before").fails(1).contains("no such deleted volume"));
}

#[test]
fn the_trash_can_be_turned_off() {
    let shop = one_machine(&serde_json::json!({"keep-deleted-volumes": false}));
    shop.m1("down -v").ok();
    assert_eq!(shop.shell("m1", "hoist volume ls -q; hoist volume ls --deleted -q").ok(), "");
}

#[test]
fn a_volume_that_down_could_not_delete_is_not_deleted_later() {
    let shop = one_machine(&serde_json::json!({}));
    shop.m1("create --name other -v shop_data:/data busybox true").ok();
    assert!(shop.m1("down -v").stderr.contains("Kept"));

    shop.shell("m1", "hoist rm other; hoist run --rm busybox true").ok();
    assert_eq!(shop.m1("run --rm -v shop_data:/data busybox cat /data/starts").ok(), "start\n");
}

#[test]
fn down_reports_what_the_node_of_a_volume_has_done_with_it() {
    let shop = ShopLab::new(1, 1);
    shop.up(DATABASE_YAML).ok();
    shop.at("w1", "import root.tar tools").ok();
    shop.at("w1", "create -v shop_data:/data tools true").ok();

    let messages = shop.m1("down -v").stderr;
    assert!(messages.contains("shop_data  Kept") && !messages.contains("shop_data  Removed"), "{messages}");
    assert!(shop.m1("volume rm shop_data").fails(1).contains("it is on node w1"));
}

#[test]
fn a_container_whose_record_is_unreadable_gets_no_second_writer() {
    let shop = one_machine(&serde_json::json!({}));
    let id = shop.m1("compose ps -q --no-trunc").ok();
    shop.lab(&["stop", "m1"]).ok();
    fs::write(shop.path().join("d/lab/lab/m1/containers").join(id.trim()).join("container.json"), "").unwrap();
    shop.lab(&["start", "m1"]).ok();

    assert!(wait_until(|| shop.m1("up -d").code == 1));
    assert_eq!(fs::read_to_string(shop.path().join("data/starts")).unwrap(), "start\n");
}

#[test]
fn the_service_of_a_lost_node_waits_for_a_restore_or_the_order_to_forget() {
    let shop = ShopLab::new(1, 3);
    shop.up(DATABASE_YAML).ok();
    let rows = shop.rows();
    shop.shell("m1", "hoist backup target add disk $PWD/backups; hoist backup run shop_data").ok();
    assert!(shop.m1("volume forget shop_data").fails(1).contains("is not missing"));

    let lose_database = || {
        let node = shop.node_of("shop_db");
        shop.lab(&["kill", &node]).ok();
        shop.wait_until_down(&node);
        node
    };
    let first = lose_database();
    let second = if first == "w1" { "w2" } else { "w1" };
    assert!(shop.m1("volume forget shop_data").fails(1).contains("hoist node rm"));
    shop.m1(&format!("backup restore shop_data --node {second}")).ok();
    shop.wait_for("m1", "service ps --format '{{.Node}} {{.CurrentState}}' shop_db", &format!("{second} Running"));
    shop.m1(&format!("node rm {first}")).ok();
    assert_eq!(shop.rows(), rows);

    shop.m1(&format!("node rm {}", lose_database())).ok();
    assert!(wait_until(|| shop.m1("up -d").stderr.contains("hoist volume forget shop_data")));
    assert!(shop.at("w3", "run --rm -v shop_data:/data busybox true").code != 0);
    shop.m1("volume forget shop_data").ok();
    assert_ne!(shop.rows(), rows);
}

#[test]
fn a_change_that_excludes_the_node_of_the_data_is_refused_before_anything_stops() {
    let shop = ShopLab::new(1, 2);
    let on = |constraint: &str| DATABASE_YAML.replace("node.role == worker", constraint);
    let messages = shop.up(&on("node.hostname == w1")).stderr;
    assert!(messages.contains("service shop_db stays on node w1") && messages.contains("hoist.volumes=anywhere"));
    let container = shop.m1("compose ps -q").ok();
    assert!(shop.up(&on("node.hostname == w2")).fails(1).contains("hoist volume move shop_data"));
    assert_eq!(shop.m1("compose ps -q").ok(), container);

    assert!(!shop.up(DATABASE_YAML).stderr.contains("stays on node"));
    shop.m1("volume move shop_data w2").ok();
    assert_eq!(shop.node_of("shop_db"), "w2");
    assert!(shop.m1("compose rollback").fails(1).contains("is left as it is"));
    assert_eq!(shop.nodes_of("shop_db"), ["w2"]);
}

#[test]
fn service_create_leaves_directories_behind_as_swarm_does_unless_it_is_to_stay() {
    let shop = ShopLab::new(1, 1);
    let create = |name: &str, flags: &str| {
        let mount = "--mount type=volume,target=/data --constraint node.role==worker";
        shop.m1(&format!("service create -q --init --name {name} {mount} {flags} busybox sleep 1000")).stderr
    };
    assert!(create("loose", "").contains("hoist.volumes=stay"));
    assert!(!create("tied", "--label hoist.volumes=stay").contains("left behind"));

    let to_manager = "service update -q --constraint-rm node.role==worker --constraint-add node.role==manager";
    assert!(shop.m1(&format!("{to_manager} tied")).fails(1).contains("is left as it is"));
    shop.m1(&format!("{to_manager} loose")).ok();
    assert_eq!([shop.node_of("loose"), shop.node_of("tied")], ["m1", "w1"]);
}

#[test]
fn a_node_that_returns_after_a_restore_sets_its_copy_aside() {
    let shop = ShopLab::new(1, 2);
    shop.m1("node update --availability pause w2").ok();
    shop.up(DATABASE_YAML).ok();
    let rows = shop.rows();
    shop.shell("m1", "hoist backup target add disk $PWD/backups; hoist backup run shop_data").ok();
    shop.m1("compose exec -T db touch /data/later").ok();

    shop.lab(&["cut", "w1"]).ok();
    shop.wait_until_down("w1");
    shop.shell("m1", "hoist node update --availability active w2; hoist backup restore shop_data --node w2").ok();
    shop.lab(&["heal"]).ok();

    shop.wait_for("w1", "volume ls -q", "shop_data-replaced-");
    assert_eq!((shop.node_of("shop_db").as_str(), shop.rows()), ("w2", rows));
    assert_eq!(
        shop.shell("w1", "hoist ps -q; ls $(hoist volume inspect -f {{.Mountpoint}} $(hoist volume ls -q))").ok(),
        "later\nrows\n"
    );
}

#[test]
fn a_restore_does_not_separate_a_volume_from_the_other_data_of_its_service() {
    let shop = ShopLab::new(1, 1);
    shop.up(&DATABASE_YAML.replace("['data:/data']", "['data:/data', /other]")).ok();
    shop.rows();
    shop.shell("m1", "hoist backup target add disk $PWD/backups; hoist backup run shop_data").ok();

    shop.lab(&["kill", "w1"]).ok();
    shop.wait_until_down("w1");
    assert!(shop.m1("backup restore shop_data --node m1").fails(1).contains("also has its anonymous volume"));
}

#[test]
fn a_renamed_service_does_not_start_beside_its_orphan() {
    let shop = one_machine(&serde_json::json!({}));
    assert!(shop.up(&COUNTING_YAML.replace("  db:", "  renamed:")).fails(1).contains("add --remove-orphans"));
    assert_eq!(shop.m1("ps -a --format {{.Names}}").ok(), "shop-db-1\n");
}

#[test]
fn a_restart_does_not_create_a_missing_directory() {
    let shop = one_machine(&serde_json::json!({}));
    assert!(shop.shell("m1", "mv data away; hoist compose restart").fails(1).contains("hoist volume forget"));
    assert!(!shop.path().join("data").exists());

    shop.shell("m1", "hoist volume forget ./data; hoist compose restart").ok();
}

#[test]
fn ports_stay_closed_while_an_update_may_be_undone() {
    let shop = one_machine(&serde_json::json!({}));
    let file = "
services:
  web:
    image: busybox
    init: true
    command: httpd -f -h /etc
    ports: ['8080:80']
    healthcheck: {test: [CMD, test, -e, /data/ready], interval: 100ms, retries: 10000}
    volumes: ['pages:/data']
    x-hoist-update: {undo_data: true}
volumes: {pages: {}}
";
    let answers = || shop.shell("m1", "curl -sf -m 2 http://10.213.0.1:8080/passwd").code == 0;
    shop.up(file).ok();

    for (release, machines) in [("second", "true"), ("third", "hoist swarm init --advertise-addr 10.213.0.1")] {
        shop.shell("m1", &format!("{machines}; hoist import -c 'LABEL release={release}' root.tar {release}")).ok();
        shop.m1("compose exec -T web rm -f /data/ready").ok();

        thread::scope(|scope| {
            let update = scope.spawn(|| shop.up(&file.replace("image: busybox", &format!("image: {release}"))));
            shop.wait_for("m1", "ps --format {{.Image}}", release);
            shop.wait_for("m1", "compose exec -T web wget -qO- localhost/passwd", "root");
            let was_open = answers();

            shop.m1("compose exec -T web touch /data/ready").ok();
            update.join().unwrap().ok();
            assert!(!was_open && wait_until(answers), "{release}");
        });
    }

    // The leader's full pass would open the ports too, but up to a minute later.
    let log = fs::read_to_string(shop.path().join("r/lab/lab/m1/daemon.log")).unwrap();
    assert!(!log.contains("assignments that no change had announced"));
}

#[test]
fn a_snapshot_that_is_older_than_a_session_does_not_delete_its_files() {
    let shop = ShopLab::new(1, 1);
    shop.shell("m1", "hoist swarm snapshot save --quiet swarm.snapshot >key").ok();
    shop.m1("session create notes --constraint node.hostname==w1 busybox sh -c 'echo draft >/text; exec sleep 1000'")
        .ok();
    shop.m1("session start notes").ok();
    let container = shop.at("w1", "ps -q").ok();

    shop.m1("swarm leave --force").ok();
    shop.shell("m1", "hoist swarm snapshot restore --advertise-addr 10.213.0.1 swarm.snapshot <key").ok();
    shop.wait_for("w1", "ps -a --format {{.State}}", "exited");
    // The node has dealt with the unknown task before it runs a new one.
    shop.m1("service create --constraint node.hostname==w1 busybox sleep 1000").ok();
    assert_eq!(shop.shell("w1", &format!("hoist cp {}:/text - | tar -xO", container.trim())).ok(), "draft\n");
}

#[test]
fn a_volume_of_the_same_name_replaces_a_lost_one_only_when_it_has_files() {
    let shop = ShopLab::new(1, 2);
    shop.up(DATABASE_YAML).ok();
    let rows = shop.rows();
    let home = shop.node_of("shop_db");
    let other = if home == "w1" { "w2" } else { "w1" };
    shop.at(&home, "volume export shop_data -o data.tar").ok();
    shop.at(other, "volume create shop_data").ok();

    shop.lab(&["kill", &home]).ok();
    shop.wait_until_down(&home);
    assert!(shop.m1(&format!("node rm {home}")).stderr.contains("hoist volume forget shop_data"));
    shop.wait_for("m1", "service ps --no-trunc --format {{.Error}} shop_db", "hoist volume forget shop_data");

    shop.at(other, "volume import shop_data -i data.tar").ok();
    assert_eq!(shop.rows(), rows);
}

#[test]
fn undelete_takes_no_outdated_copy_and_makes_no_second_one() {
    let shop = ShopLab::new(1, 2);
    shop.up(DATABASE_YAML).ok();
    let former = shop.node_of("shop_db");
    let home = if former == "w1" { "w2" } else { "w1" };
    shop.m1(&format!("volume move shop_data {home}")).ok();
    shop.m1("compose exec -T db sh -c 'echo moved >/data/rows'").ok();
    shop.m1("down -v").ok();

    shop.lab(&["stop", home]).ok();
    assert!(shop.m1("volume undelete shop_data").fails(1).contains("may have a later shop_data"));
    shop.lab(&["start", home]).ok();

    // The managers now expect the volume on a node that lacks it.
    let external = DATABASE_YAML.replace("{data: {}}", "{data: {external: true, name: shop_data}}");
    shop.up(&external).fails(1);
    assert!(wait_until(|| shop.m1("volume undelete shop_data").code == 0));
    assert_eq!(shop.rows(), "moved\n");

    assert!(shop.at(&former, "volume undelete shop_data").fails(1).contains(&format!("is on node {home}")));
    shop.m1("down").ok();
    assert!(shop.m1("volume undelete shop_data").fails(1).contains("exists"));
}

#[test]
fn start_leaves_a_renamed_service_stopped() {
    let shop = one_machine(&serde_json::json!({}));
    shop.m1("compose stop").ok();
    shop.up(&COUNTING_YAML.replace("  db:", "  renamed:")).ok();

    shop.m1("compose start").ok();
    assert_eq!(shop.m1("ps --format {{.Names}}").ok(), "shop-renamed-1\n");
}

#[test]
fn a_session_that_runs_while_its_machine_joins_again_continues_and_leaves_nothing_behind() {
    let shop = ShopLab::new(1, 1);
    let command = "sh -c 'echo start >>/starts; exec sleep 1000'";
    shop.m1(&format!("session create notes --constraint node.hostname==w1 busybox {command}")).ok();
    let starts = || shop.shell("w1", "hoist exec $(hoist ps -q) cat /starts").stdout;
    assert!(wait_until(|| starts() == "start\n"));

    shop.at("w1", "swarm leave --force").ok();
    shop.join("w1");
    assert!(wait_until(|| starts() == "start\nstart\n"));
    shop.m1("session rm --force notes").ok();
    assert!(wait_until(|| shop.at("w1", "ps -aq").ok().is_empty()));
}

#[test]
fn a_new_service_waits_for_a_removed_one_that_still_writes_to_its_volume() {
    let shop = ShopLab::new(1, 0);
    let create = |name: &str, script: &str| {
        let flags = "--detach --stop-grace-period 5m --mount source=data,target=/data";
        shop.m1(&format!("service create {flags} --name {name} busybox sh -c '{script}'")).ok();
    };
    // As process 1, the shell ignores the signal to stop.
    create("old", "until test -e /data/end; do sleep 0.1; done");
    shop.node_of("old");

    thread::scope(|scope| {
        scope.spawn(|| shop.m1("service rm old"));
        assert!(wait_until(|| shop.m1("service ls -q").ok().is_empty()));
        create("new", "exec sleep 1000");

        let message = || shop.shell("m1", "hoist inspect -f {{.Status.Message}} $(hoist service ps -q new)").stdout;
        let has_waited = wait_until(|| message().contains("no longer writes to its data"));
        shop.m1("run --rm -v data:/data busybox touch /data/end").ok();
        assert!(has_waited);
    });
    shop.node_of("new");
}

#[test]
fn up_warns_once_of_a_mount_that_takes_written_data_from_its_path() {
    let shop = one_machine(&serde_json::json!({}));
    let warnings = |command: &str, file: &str| {
        shop.write("compose.yaml", &file.replace("{data: {}}", "{data: {}, dta: {}}"));
        let messages = shop.m1(&format!("{command} 2>&1")).ok();
        messages.lines().filter(|line| line.contains("may not find its data")).collect::<Vec<_>>().join("\n")
    };

    for (right, wrong, cause) in [
        ("data:/named", "dta:/named", "at /named, because shop_dta is now mounted there instead of volume shop_data"),
        ("data:/named", "data:/nmaed", "at /named, because volume shop_data is now mounted at /nmaed"),
        ("'data:/named', ", "", "at /named, because volume shop_data is no longer mounted"),
        ("./data:", "./dta:", "/dta is now mounted there instead of directory"),
        ("/anonymous, ", "'dta:/anonymous', ", "shop_dta is now mounted there instead of anonymous volume"),
        ("/anonymous, ", "/anonymuos, ", "at /anonymous, because anonymous volume"),
    ] {
        let found = warnings("up -d --dry-run", &COUNTING_YAML.replace(right, wrong));
        assert!(found.contains(cause) && found.lines().count() == 1, "{wrong}: {found}");
    }
    for (before, after) in [("sleep 1000", "sleep 999"), ("data:/named", "/named"), ("data:/named", "data:/named/:ro")]
    {
        assert_eq!(warnings("up -d --dry-run", &COUNTING_YAML.replace(before, after)), "", "{after}");
    }

    let mistyped = COUNTING_YAML.replace("data:/named", "dta:/named");
    shop.m1("down").ok();
    assert!(warnings("up -d --wait", &mistyped).contains("instead of volume shop_data"));
    assert_eq!(warnings("up -d --force-recreate", &mistyped), "");
}

#[test]
fn a_restore_on_a_node_where_the_service_cannot_start_warns() {
    let shop = ShopLab::new(1, 1);
    shop.up(DATABASE_YAML).ok();
    shop.rows();
    shop.shell("m1", "hoist backup target add disk $PWD/backups; hoist backup run shop_data").ok();
    shop.lab(&["kill", "w1"]).ok();
    shop.wait_until_down("w1");

    let messages = shop.m1("backup restore shop_data --node m1 2>&1").ok();

    assert!(messages.contains("restored on node m1, but service shop_db could not start there"), "{messages}");
}

#[test]
fn up_warns_once_of_a_volume_that_the_new_image_does_not_declare() {
    let shop = one_machine(&serde_json::json!({}));
    let deploy = |path: &str| {
        shop.m1(&format!("import -c 'VOLUME {path}' root.tar app")).ok();
        shop.up("services: {app: {image: app, init: true, command: sleep 1000}}").stderr
    };
    deploy("/data");
    shop.m1("compose exec -T app touch /data/rows").ok();

    let said = deploy("/elsewhere");

    assert!(said.contains("may not find its data at /data, because its image has no VOLUME there"), "{said}");
    assert!(!shop.m1("up -d").stderr.contains("may not find its data"));
    shop.shell("m1", "hoist compose rollback; hoist compose exec -T app test -e /data/rows").ok();
}
