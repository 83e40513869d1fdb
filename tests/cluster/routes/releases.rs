//! What serves stays until its successor has served: with data, other ports, restarts and other users' releases.

use super::{
    curl,
    load::{assert_no_request_failed, open_stream, start_wrk},
    site, status,
};
use crate::support::{CommandOutput, lab::TestLab, shop::ShopLab, wait_until};

const CONTAINERS: &str = "compose ps --format '{{.Name}} {{.ID}}' web";

pub fn one_machine() -> ShopLab {
    ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "0", "--no-swarm"]))
}

/// Returns a file whose service runs `tests/clients/release.py` behind a route, with further lines.
pub fn web(release: &str, fault: &str, lines: &[&str]) -> String {
    let environment = format!("environment: {{RELEASE: {release}, FAULT: '{fault}'}}");
    let service = site("web", &[&["x-hoist-route: shop.test:8000", &environment], lines].concat());
    format!("services:\n{}", service.replace("site.py", "release.py"))
}

#[track_caller]
pub fn assert_serves(shop: &ShopLab, release: &str) {
    assert_eq!(curl(shop, 1, "'http://shop.test/sleep/0.05/[1-6]'").ok(), release.repeat(6));
}

#[track_caller]
fn assert_rolled_back(up: &CommandOutput, why: &str) {
    assert!(up.code == 1 && up.stderr.contains("was rolled back") && up.stderr.contains(why), "{up:#?}");
}

#[test]
fn the_old_container_outlives_failed_releases_and_passes_its_name_on_to_a_good_one() {
    let shop = one_machine();
    let named = "container_name: site";
    shop.up(&web("one", "", &[named])).ok();
    assert_serves(&shop, "one");
    let before = shop.m1(CONTAINERS).ok();

    assert_rolled_back(&shop.up(&web("two", "crash-later", &[named, "restart: always"])), "| this is release two");
    assert_rolled_back(&shop.up(&web("three", "finish", &[named])), "exited (0)");
    let hook = shop.up(&web("four", "", &[named, "post_start: [{command: [/bin/false, hunter2]}]"]));
    assert_rolled_back(&hook, "post_start");
    let revision = shop.m1("compose history 4").ok();
    assert!(revision.contains("post_start hook") && !revision.contains("hunter2"), "{revision}");
    assert!(!hook.stderr.contains("service ps"), "{hook:#?}");

    shop.shell("m1", "hoist compose stop; hoist compose start").ok();
    assert_serves(&shop, "one");
    assert_eq!(shop.m1(CONTAINERS).ok(), before);

    let load = start_wrk(&shop, "4", "/sleep/0.1");
    shop.up(&web("five", "other-port", &[named]).replace("shop.test:8000", "shop.test:9000")).ok();
    assert_eq!(shop.m1("ps -a --format {{.Names}}").ok(), "site\n");
    assert_serves(&shop, "five");
    assert_no_request_failed(&shop, load);
}

#[test]
fn a_replica_with_data_stops_last_and_its_stream_holds_up_no_request() {
    let shop = ShopLab::new(1, 1);
    let file = |release, fault, more| {
        let lines = ["stop_grace_period: 2m", "healthcheck: {test: [CMD, /bin/true]}", more];
        // A second writer would not get the lock.
        let locked = "exec /usr/bin/flock -n /data/lock /usr/bin/python3";
        web(release, fault, &lines).replace("volumes: [", "volumes: [/data, ").replace("exec /usr/bin/python3", locked)
    };
    shop.up(&file("one", "", "")).ok();
    assert_serves(&shop, "one");
    shop.m1("compose exec -T web /bin/touch /data/rows").ok();
    let before = shop.m1(CONTAINERS).ok();
    let load = start_wrk(&shop, "4", "/sleep/0.1");
    let _stream = open_stream(&shop, 2);

    let nowhere = "deploy: {placement: {constraints: [node.labels.typo == x]}}";
    assert_eq!(shop.up(&file("two", "", nowhere)).code, 1);
    assert_rolled_back(&shop.up(&file("three", "", "pre_start: [{command: [/bin/false]}]")), "exit 1");
    assert_eq!(shop.m1(CONTAINERS).ok(), before);

    shop.up(&file("four", "", "")).ok();
    assert_rolled_back(&shop.up(&file("five", "crash", "")), "| this is release five");
    assert_serves(&shop, "four");
    shop.m1("exec shop-web-1 /bin/ls /data/rows").ok();
    assert_no_request_failed(&shop, load);
}

#[test]
fn a_routed_service_and_its_database_move_to_a_network_that_is_recreated() {
    let shop = one_machine();
    let db = "  db: {image: busybox, init: true, command: sleep 1000}";
    let file = format!("{}\n{db}\n", web("one", "", &["depends_on: [db]", "deploy: {replicas: 2}"]).trim_end());
    shop.up(&file).ok();

    let file = format!("{file}networks: {{default: {{ipam: {{config: [{{subnet: 10.77.0.0/24}}]}}}}}}");
    shop.up(&file).ok();
    assert_serves(&shop, "one");

    // A cluster needs another kind of network.
    shop.m1("swarm init --advertise-addr 10.213.0.1").ok();
    shop.up(&file).ok();
    assert_serves(&shop, "one");
}

#[test]
fn a_service_starts_again_after_its_migration_was_rolled_back() {
    let shop = ShopLab::new(1, 0);
    let steps = |program: &str| format!("pre_start: [{{command: [{program}]}}, {{command: [/bin/true]}}]");
    shop.up(&web("one", "", &[&steps("/bin/true")])).ok();
    assert_rolled_back(&shop.up(&web("two", "", &[&steps("/bin/false")])), "exit 1");

    for services in ["", "web"] {
        shop.m1(&format!("compose stop {services}")).ok();
        shop.m1(&format!("compose start {services}")).ok();
        assert_serves(&shop, "one");
    }
}

#[test]
fn no_rollback_starts_a_first_release_whose_migration_has_failed() {
    for shop in [ShopLab::new(1, 0), one_machine()] {
        let file = |release: &str, program: &str| {
            let migrate = format!("  migrate: {{image: busybox, command: '{program} {release}'}}\n");
            web(release, "", &["depends_on: {migrate: {condition: service_completed_successfully}}"]) + &migrate
        };

        for release in ["one", "two", "three"] {
            let messages = shop.up(&file(release, "false")).fails(1);
            assert!(messages.contains("exit 1") && !messages.contains("rolled back"), "{messages}");
        }
        assert_eq!(shop.m1("ps -q").ok(), "");

        shop.up(&file("four", "true")).ok();
        assert_serves(&shop, "four");
        assert_rolled_back(&shop.up(&file("five", "false")), "exit 1");
        assert_serves(&shop, "four");
    }
}

#[test]
fn scaling_after_a_rollback_runs_nothing_of_the_failed_release() {
    for shop in [ShopLab::new(1, 0), one_machine()] {
        let step = |program: &str| format!("pre_start: [{{command: [{program}]}}]");
        let failed_runs = || shop.m1("inspect -f {{.State.StartedAt}} $(hoist ps -aq -f exited=1)").ok();
        shop.up(&web("one", "", &[&step("/bin/true")])).ok();
        assert_rolled_back(&shop.up(&web("two", "", &[&step("/bin/false")])), "exit 1");
        let before = failed_runs();

        shop.m1("compose scale web=2").ok();

        assert_eq!(shop.m1("compose ps -q web").ok().lines().count(), 2);
        assert_serves(&shop, "one");
        assert_eq!(failed_runs(), before);
    }
}

#[test]
fn restarts_and_scaling_down_finish_their_requests() {
    let shop = ShopLab::new(1, 1);
    let file = |version: u32| {
        let lines = ["deploy: {replicas: 3}", "depends_on: {db: {condition: service_started, restart: true}}"];
        web("one", "", &lines) + &format!("  db: {{image: busybox, init: true, command: sleep {version}000}}\n")
    };
    shop.up(&file(1)).ok();
    assert_serves(&shop, "one");
    let load = start_wrk(&shop, "9", "/sleep/1");

    shop.up(&file(2)).ok();
    for command in
        ["compose restart web", "stop $(hoist ps -qf name=web | head -n1)", "compose scale web=1", "compose restart"]
    {
        shop.m1(command).ok();
        assert_serves(&shop, "one");
    }
    assert_no_request_failed(&shop, load);
}

#[test]
fn a_release_that_is_replaced_or_stopped_fails_its_up_and_does_not_come_back() {
    let shop = one_machine();
    shop.up(&web("one", "", &[])).ok();
    assert_serves(&shop, "one");

    std::thread::scope(|scope| {
        let first = scope.spawn(|| shop.up(&web("two", "hang", &[])));
        shop.wait_for("m1", "compose logs", "this is release two");
        assert_rolled_back(&shop.up(&web("three", "crash", &[])), "| this is release three");

        let first = first.join().unwrap();
        assert!(first.code == 1 && first.stderr.contains("was replaced by another"), "{first:#?}");
    });
    assert_serves(&shop, "one");

    std::thread::scope(|scope| {
        let up = scope.spawn(|| shop.up(&web("four", "hang", &[])));
        shop.wait_for("m1", "compose logs", "this is release four");
        shop.m1("compose stop").ok();
        assert_eq!(up.join().unwrap().code, 1);
    });
    shop.m1("compose start").ok();
    assert_serves(&shop, "one");
}

#[test]
fn a_service_wakes_after_a_failed_migration() {
    let shop = one_machine();
    let file = |release, exit_code: u8| {
        let lines = [
            "x-hoist-scale: {idle: 2s}",
            "depends_on: {migrate: {condition: service_completed_successfully, restart: true}}",
        ];
        web(release, "", &lines) + &format!("  migrate: {{image: busybox, command: sh -c 'exit {exit_code}'}}\n")
    };
    shop.up(&file("one", 0)).ok();
    assert_serves(&shop, "one");

    for (release, exit_code) in [("one", 1), ("two", 2)] {
        assert_eq!(shop.up(&file(release, exit_code)).code, 1);
        assert!(wait_until(|| shop.m1("ps -q").ok().is_empty()));
        assert_serves(&shop, "one");
    }
}

#[test]
fn a_rollback_brings_back_the_content_of_a_config() {
    let shop = one_machine();
    let file = web("one", "", &["configs: [settings]"]).replace("exec /usr", ". /settings; exec /usr")
        + "configs: {settings: {file: settings}}";
    shop.write("settings", "RELEASE=good");
    shop.up(&file).ok();
    assert_serves(&shop, "good");

    shop.write("settings", "FAULT=crash");
    assert_rolled_back(&shop.up(&file), "exited (3)");
    shop.m1("compose restart").ok();
    assert_serves(&shop, "good");

    shop.write("settings", "RELEASE=better");
    shop.up(&file).ok();
    assert_serves(&shop, "better");
}

#[test]
fn a_release_without_a_node_and_a_service_of_the_api_are_rolled_back() {
    let shop = ShopLab::new(1, 0);
    for mode in ["global", "replicated"] {
        shop.up(&web("one", "", &[&format!("deploy: {{mode: {mode}}}")])).ok();
        assert_serves(&shop, "one");
        let before = shop.m1(CONTAINERS).ok();

        let nowhere = format!("deploy: {{mode: {mode}, placement: {{constraints: [node.labels.typo == x]}}}}");
        assert_rolled_back(&shop.up(&web("two", "", &[&nowhere])), "node");
        assert_eq!(shop.m1(CONTAINERS).ok(), before);
        shop.m1("down").ok();
    }

    let server = "sh -c 'echo -n api >index.html; exec httpd -f -p $PORT'";
    shop.m1(&format!(
        "service create -d --no-resolve-image --name api --init -l hoist.route=shop.test:80 -e PORT=80 busybox {server}"
    ))
    .ok();
    assert!(wait_until(|| curl(&shop, 1, "http://shop.test/").stdout == "api"));
    let before = shop.m1("ps -q").ok();

    shop.m1("service update -d --env-add PORT=x api").ok();
    shop.wait_for("m1", "service inspect --format {{.UpdateStatus.State}} api", "rollback_completed");
    assert!(wait_until(|| shop.m1("ps -q").ok() == before));
}

#[test]
fn the_earlier_release_fails_over_while_its_successor_hangs() {
    let shop = ShopLab::new(1, 1);
    shop.m1("node update --availability pause m1").ok();
    shop.up(&web("one", "", &[])).ok();
    assert_serves(&shop, "one");
    shop.m1("node update --availability active m1").ok();

    std::thread::scope(|scope| {
        let up = scope.spawn(|| shop.up(&web("two", "hang", &[])));
        shop.wait_for("m1", "ps", "shop-web-1");
        shop.lab(&["kill", "w1"]).ok();
        assert_rolled_back(&up.join().unwrap(), "node w1 was lost");
    });
    assert_serves(&shop, "one");
}

#[test]
fn the_earlier_release_fails_over_when_its_node_is_lost_with_the_next_migration() {
    let shop = ShopLab::new(1, 1);
    let migration = |seconds: u32| format!("pre_start: [{{command: [/bin/sleep, '{seconds}']}}]");
    shop.m1("node update --availability pause m1").ok();
    shop.up(&web("one", "", &[&migration(0)])).ok();
    assert_serves(&shop, "one");

    std::thread::scope(|scope| {
        let up = scope.spawn(|| shop.up(&web("two", "", &[&migration(600)])));
        shop.wait_for("w1", "ps", "pre_start");
        shop.m1("node update --availability active m1").ok();
        shop.lab(&["kill", "w1"]).ok();
        assert_eq!(up.join().unwrap().code, 1);
    });

    shop.wait_for("m1", "service inspect --format {{.UpdateStatus.State}} shop_web", "rollback_completed");
    assert_serves(&shop, "one");
}

#[test]
fn a_failed_release_does_not_bring_back_a_user_that_it_has_removed() {
    let shop = one_machine();
    let route = "{host: shop.test, port: 8000, basic_auth: users}";
    let file = |fault| web("one", fault, &[]).replace("shop.test:8000", route) + "secrets: {users: {file: users}}";
    shop.write("users", "stays:a\nleaves:b\n");
    shop.up(&file("")).ok();
    assert_eq!(status(&shop, "-u leaves:b http://shop.test/"), "200");

    shop.write("users", "stays:a\n");
    assert_rolled_back(&shop.up(&file("crash")), "exited (3)");
    assert_eq!(status(&shop, "-u stays:a http://shop.test/"), "200");
    assert_eq!(status(&shop, "-u leaves:b http://shop.test/"), "401");
}

#[test]
fn a_release_with_a_pre_start_step_needs_no_room_beside_its_own_reservation() {
    let shop = ShopLab::new(1, 0);
    let nano_cpus: f64 =
        shop.m1("node inspect self -f {{.Description.Resources.NanoCPUs}}").ok().trim().parse().unwrap();
    let reservation = format!("deploy: {{resources: {{reservations: {{cpus: '{}'}}}}}}", nano_cpus / 1e9);
    let file = |release| web(release, "", &[&reservation, "pre_start: [{command: [/bin/true]}]"]);
    shop.up(&file("one")).ok();
    assert_serves(&shop, "one");

    shop.up(&file("two")).ok();

    assert_serves(&shop, "two");
}
