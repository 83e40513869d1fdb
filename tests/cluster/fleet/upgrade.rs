//! `hoist swarm upgrade` between two releases. With `HOIST_EARLIER_BUILD`, the earlier one is that binary.

use std::process::Stdio;

use hoist_proto::protocol::Protocol;

use super::Fleet;
use crate::support::{machines::TestMachine, observed, wait_until};

const PROJECT: &str = "
name: shop
services:
  web:
    image: busybox
    init: true
    command: sh -c 'echo served >/tmp/index.html; exec httpd -f -h /tmp'
    x-hoist-route: shop.localhost
    deploy: {replicas: 3}
";

const REQUEST: &str = "curl -ksS --max-time 20 https://shop.localhost/";
const GO_BACK: &str = "swarm upgrade --yes --from /mnt/earlier";

fn has_earlier_build() -> bool {
    std::env::var_os("HOIST_EARLIER_BUILD").is_some()
}

/// Runs a step that installs the earlier release. Without an earlier build, the daemons that start meanwhile are limited
/// to the previous protocol.
fn with_earlier_protocol(fleet: &Fleet, names: &[&str], step: impl FnOnce()) {
    if has_earlier_build() {
        return step();
    }

    let limit = format!(r#"{{"cluster-protocol":{},"#, Protocol::NEWEST.number() - 1);
    let replace = |from: &str, to: &str| {
        for machine in names.iter().map(|name| fleet.machine(name)) {
            machine.write("/etc/hoist/daemon.json", &machine.read("/etc/hoist/daemon.json").replacen(from, to, 1));
        }
    };

    replace("{", &limit);
    step();
    replace(&limit, "{");
}

fn earlier_cluster(managers: &[&str], workers: &[&str]) -> Fleet {
    let names = [managers, workers].concat();
    let fleet = Fleet::new(&names);
    with_earlier_protocol(&fleet, &names, || fleet.form_cluster("earlier", managers, workers));
    fleet
}

fn responses(machine: &TestMachine) -> Vec<String> {
    machine.read("/tmp/responses").lines().map(str::to_owned).collect()
}

fn wait_for_responses(machine: &TestMachine) {
    let count = responses(machine).len();
    assert!(wait_until(|| observed(responses(machine).len()) > count + 3));
}

fn job_state(fleet: &Fleet) -> String {
    fleet.machine("m1").hoist("job show 1 --format '{{.State}}'").stdout.trim().to_owned()
}

#[test]
fn cluster_under_load_is_upgraded_without_a_restart_or_a_failed_request() {
    let names = ["m1", "m2", "m3", "w1", "w2"];
    let fleet = earlier_cluster(&names[..3], &names[3..]);
    let manager = fleet.machine("m1");

    fleet.import_busybox();
    manager.write("/tmp/compose.yaml", PROJECT);
    manager.sh("cd /tmp && hoist up -d --wait").ok();
    manager
        .sh("hoist job submit busybox sh -c 'echo started; until [ -e /finish ]; do sleep 1; done; echo finished'")
        .ok();
    // A job counts as running as soon as it has its resources, which is before its container exists.
    assert!(wait_until(|| manager.hoist("job logs 1").stdout == "started\n"));

    let visited = [fleet.machine("m1"), fleet.machine("w2")];
    let visitors = visited.map(|machine| {
        assert!(wait_until(|| machine.sh(REQUEST).stdout == "served\n"));
        let script = format!("until [ -e /tmp/stop ]; do {REQUEST}; sleep 0.3; done >/tmp/responses 2>&1");
        machine.command("sh").args(["-c", &script]).stdin(Stdio::null()).spawn().unwrap()
    });
    let containers = fleet.containers(&names);
    assert_eq!(containers.len(), 4, "{containers:#?}");

    fleet.hoist("swarm upgrade --yes --from /mnt/later").ok();
    fleet.wait_for_nodes(&names);
    for name in names {
        assert!(fleet.runs(name, "later"), "{name}");
    }

    fleet.hoist("swarm upgrade --finish").ok();
    assert!(wait_until(|| fleet.protocol() == Protocol::NEWEST.number()));
    assert_eq!(fleet.containers(&names), containers);

    for (machine, mut visitor) in visited.into_iter().zip(visitors) {
        wait_for_responses(machine);
        machine.write("/tmp/stop", "");
        visitor.wait().unwrap();

        let failed: Vec<String> = responses(machine).into_iter().filter(|response| response != "served").collect();
        assert_eq!(failed, [""; 0], "requests to {} have failed", machine.name);
    }

    // The command may end with the job's container.
    manager.hoist("job exec 1 touch /finish");
    assert!(wait_until(|| job_state(&fleet) == "completed"));
    assert_eq!(manager.hoist("job logs 1").ok(), "started\nfinished\n");
}

#[test]
fn earlier_release_returns_with_all_data_until_the_upgrade_is_finished() {
    let names = ["m1", "w1"];
    let fleet = earlier_cluster(&["m1"], &["w1"]);
    let manager = fleet.machine("m1");
    let protocol = fleet.protocol();
    fleet.import_busybox();

    let next = if has_earlier_build() { "later" } else { "one" };
    let upgrade = format!("swarm upgrade --yes --from /mnt/{next}");
    fleet.hoist(&upgrade).ok();
    fleet.wait_for_nodes(&names);
    assert!(fleet.hoist("node ls").stderr.contains("hoist swarm upgrade --finish"));

    // A still later release that fails must not make this one look like a way back, which would end the upgrade.
    let broken = r#"cp -r /mnt/exits broken && sed -i 's/"version": "[^"]*"/"version": "99.0.0"/' broken/release.json"#;
    fleet.machines.on_laptop(broken).ok();
    assert!(fleet.hoist("swarm upgrade --yes --from broken").fails(1).contains("earlier release back"));
    fleet.hoist(&upgrade).ok();
    assert!(fleet.hoist("node ls").stderr.contains("hoist swarm upgrade --finish"));

    // The later release writes data of many kinds.
    manager.sh("echo text | hoist secret create token -").ok();
    manager.hoist("run --name writer -v kept:/data busybox sh -c 'echo written >/data/file'").ok();
    manager.hoist("job run busybox echo ran").ok();
    manager.hoist("service create --name idle --mode global --secret token --init busybox sleep 600").ok();
    let containers = fleet.containers(&names);
    assert_eq!(containers.len(), 2);
    assert_eq!(fleet.protocol(), protocol);

    with_earlier_protocol(&fleet, &names, || drop(fleet.hoist(GO_BACK).ok()));
    fleet.wait_for_nodes(&names);
    assert!(names.iter().all(|name| fleet.runs(name, "earlier")));
    assert_eq!(fleet.containers(&names), containers);
    assert_eq!(manager.hoist("secret ls --format '{{.Name}}'").ok(), "token\n");
    assert_eq!(manager.hoist("run --rm --volumes-from writer busybox cat /data/file").ok(), "written\n");
    assert_eq!(manager.hoist("job logs 1").ok(), "ran\n");
    assert_eq!(manager.hoist("job run busybox echo again").ok(), "again\n");

    fleet.hoist(&upgrade).ok();
    fleet.hoist("swarm upgrade --finish").ok();
    assert!(wait_until(|| fleet.protocol() == Protocol::NEWEST.number()));
    assert!(!fleet.hoist("node ls").stderr.contains("--finish"));

    let daemons = names.map(|name| fleet.daemon_process(name));
    let refusal = fleet.hoist(GO_BACK).fails(1);
    assert!(refusal.contains("protocol"), "{refusal}");
    assert_eq!(names.map(|name| fleet.daemon_process(name)), daemons);
    assert!(names.iter().all(|name| fleet.runs(name, next)));
}

/// This is also the test in which `node add` installs a real archive.
#[test]
fn locked_manager_is_upgraded_only_with_its_key() {
    let fleet = Fleet::cluster("later", &["m1"], &[]);
    fleet.hoist("swarm update --autolock=true").ok();
    let key = fleet.hoist("swarm unlock-key -q").ok();

    let upgrade = "hoist -c prod swarm upgrade --yes --from /mnt/two";
    let refusal = fleet.machines.on_laptop(upgrade).fails(1);
    assert!(refusal.contains("--unlock-key-stdin"), "{refusal}");
    assert!(fleet.runs("m1", "later"));

    fleet.machines.start_on_laptop(&format!("{upgrade} --unlock-key-stdin"), &key).finish().ok();
    fleet.wait_for_nodes(&["m1"]);
    assert!(fleet.runs("m1", "two"));
}
