//! `hoist route ls`, `maintenance` and `logs`.

use std::{fs, io::Write};

use hoist_proto::{clock::Timestamp, spec::AccessEntry};

use super::{Background, curl, leader};
use crate::support::{HOIST, lab::TestLab, shop::ShopLab, wait_until};

fn hello(route: &str, release: u32) -> String {
    format!(
        "services:
  web: {{image: hoist/hello, command: serve, environment: [RELEASE={release}], x-hoist-route: '{route}'}}"
    )
}

/// Appends to a node's log as its proxy would. Each entry has its time as its path.
fn log_requests(shop: &ShopLab, node: &str, seconds: impl IntoIterator<Item = i64>) {
    let line = |second: i64| {
        let time = Timestamp::from_second(second).unwrap();
        let entry = AccessEntry { time, host: format!("{node}.test"), path: second.to_string(), ..Default::default() };
        serde_json::to_string(&entry).unwrap() + "\n"
    };
    let directory = shop.data_root(node).join("routes");
    fs::create_dir_all(&directory).unwrap();

    let mut file = fs::File::options().create(true).append(true).open(directory.join("access-0.log")).unwrap();
    file.write_all(seconds.into_iter().map(line).collect::<String>().as_bytes()).unwrap();
}

#[test]
fn logs_are_merged_by_time_and_followed_while_nodes_hang_and_restart() {
    let shop = ShopLab::new(1, 1);
    log_requests(&shop, "m1", (0..3000).step_by(2));
    log_requests(&shop, "w1", (1..2996).step_by(2).chain([2999, 2997]));
    let paths = |flags: &str| shop.m1(&format!("route logs --format {{{{.Path}}}} {flags}"));
    let from = |first: i64| (first..3000).map(|second| format!("{second}\n")).collect::<String>();

    assert_eq!(paths("").ok(), from(0));
    assert_eq!(paths("-n 1400 '*.test'").ok(), from(1600));
    assert_eq!(paths("--since 1970-01-01T00:49:50Z").ok(), from(2990));
    assert_eq!(paths("-n 1 W1.test").ok(), "2999\n");
    assert_eq!(paths("-n 0").ok(), "");
    assert!(paths("http://w1.test/").fails(1).contains("invalid host"));

    let output = fs::File::create(shop.path().join("followed")).unwrap();
    let words = ["-c", "lab-m1", "route", "logs", "-f", "-n", "1", "--format", "> {{.Node}} {{.Path}}"];
    let _follower =
        Background::start(shop.command(HOIST).args(words).stderr(output.try_clone().unwrap()).stdout(output));
    let followed = || fs::read_to_string(shop.path().join("followed")).unwrap();
    let wait_for = |text: &str| assert!(wait_until(|| followed().contains(text)), "no {text:?} in {}", followed());
    wait_for("w1 2999");

    shop.signal_daemon("w1", "STOP");
    log_requests(&shop, "m1", [3000]);
    let partial = paths("-n 2");
    assert!(partial.stderr.contains("requests of node w1 are missing"), "{partial:?}");
    assert_eq!(partial.ok(), "2998\n3000\n");
    wait_for("m1 3000");
    wait_for("requests of node w1 are missing");

    for (node, second) in [("w1", 3001), ("m1", 3002)] {
        shop.lab(&["kill", node]).ok();
        log_requests(&shop, node, [second]);
        shop.lab(&["start", node]).ok();
        wait_for(&format!("{node} {second}"));
    }
    assert_eq!(followed().lines().filter(|line| line.starts_with('>')).count(), 4, "{}", followed());
}

#[test]
fn maintenance_outlasts_releases_and_every_manager_lists_the_same_routes() {
    let shop = ShopLab::new(2, 0);
    let leading = leader(&shop);
    let other = if leading == "m1" { "m2" } else { "m1" };
    let ready = || shop.at(other, "route ls --format '{{.Host}} {{.Ready}}'");
    shop.up(&hello("shop.test:80", 1)).ok();

    assert!(shop.at(other, "route maintenance shpo.test on").fails(1).contains("no route serves it"));
    assert!(shop.at(other, "route maintenance shop.test/a on").fails(1).contains("invalid host"));
    shop.at(other, "route maintenance shpo.test off").ok();
    shop.at(other, "route maintenance Shop.test on").ok();
    assert!(shop.up(&hello("shop.test:80", 2)).stderr.contains("in maintenance"));
    shop.m1("compose rollback").ok();
    shop.m1("compose stop").ok();
    assert_eq!(ready().ok(), "shop.test stopped (maintenance)\n");

    // Only the leader hears of the routes of plain containers.
    shop.m1("run -d --label hoist.route=near.test:80 hoist/hello serve").ok();
    assert!(wait_until(|| ready().stdout.contains("near.test 1\n")));
    assert_eq!(shop.at(other, "route ls").ok(), shop.at(&leading, "route ls").ok());
    assert_eq!(shop.hoist(&["__complete", "-c", "lab-m1", "route", "logs", "s"]).ok(), "shop.test\tin maintenance\n");

    shop.lab(&["kill", &leading]).ok();
    assert_eq!(ready().ok(), "shop.test stopped (maintenance)\n");
}

#[test]
fn a_host_in_maintenance_gets_503_which_is_logged() {
    let shop = ShopLab::new(1, 0);
    let get = |host: &str| curl(&shop, 1, &format!("-i http://{host}.shop.test/")).stdout.to_lowercase();
    shop.up(&hello("*.shop.test:80", 1)).ok();

    shop.m1("route maintenance a.shop.test on").ok();
    assert!(shop.m1("route ls").stderr.contains("a.shop.test"));
    let refused = get("a");
    assert!(refused.starts_with("http/1.1 503") && refused.contains("retry-after"), "{refused}");
    assert!(get("b").starts_with("http/1.1 200"));
    shop.wait_for("m1", "route logs a.shop.test", " GET a.shop.test/ 503 ");

    shop.lab(&["kill", "m1"]).ok();
    shop.lab(&["start", "m1"]).ok();
    assert!(wait_until(|| get("b").starts_with("http/1.1 200")));
    assert!(get("a").starts_with("http/1.1 503"));
    shop.m1("route maintenance a.shop.test off").ok();
    assert!(get("a").starts_with("http/1.1 200"));
}

#[test]
fn logs_on_a_single_machine_warn_if_the_log_is_off() {
    let config = serde_json::json!({ "routes": { "access-log-size": 0 } });
    let lab = TestLab::with_config(&config, &["--managers", "1", "--workers", "0"]);
    lab.on("m1", &["swarm", "leave", "--force"]).ok();

    let logs = lab.on("m1", &["route", "logs"]);
    assert!(logs.code == 0 && logs.stderr.contains("its access log is off"), "{logs:?}");
}
