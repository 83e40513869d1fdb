//! `hoist swarm upgrade` with broken releases, and when the client or a machine fails.

use std::fs;

use super::Fleet;
use crate::support::{machines::LaptopCommand, wait_until};

const NODES: [&str; 4] = ["m1", "m2", "m3", "w1"];

fn upgrade_to(release: &str) -> String {
    format!("swarm upgrade --yes --from /mnt/{release}")
}

fn cluster() -> Fleet {
    Fleet::cluster("one", &NODES[..3], &NODES[3..])
}

fn complete_upgrade(fleet: &Fleet, release: &str) {
    fleet.hoist(&upgrade_to(release)).ok();
    fleet.wait_for_nodes(&NODES);

    for name in NODES {
        assert!(fleet.runs(name, release), "{name}");
        let labels = fleet.machine("m1").hoist(&format!("node inspect -f '{{{{json .Spec.Labels}}}}' {name}")).ok();
        assert!(!labels.contains("restarting"), "{name}: {labels}");
    }
}

/// Starts an upgrade, and returns the first machine that reaches a step of `launcher.sh`. It waits there.
fn upgrade_until(fleet: &Fleet, release: &str, step: &str) -> (LaptopCommand, &'static str) {
    for name in NODES {
        fleet.machine(name).write(&format!("/var/tmp/hold-{step}"), "");
    }

    let mut command = fleet.start(&upgrade_to(release));
    let held = || NODES.into_iter().find(|name| fleet.machine(name).path("/var/tmp/held").exists());
    assert!(wait_until(|| held().is_some() || command.has_exited()));
    let Some(name) = held() else { panic!("no machine has reached the step {step}: {:#?}", command.finish()) };

    for name in NODES {
        fleet.machine(name).sh("rm -f /var/tmp/hold-*").ok();
    }
    (command, name)
}

fn release_hold(fleet: &Fleet, name: &str) {
    fs::remove_file(fleet.machine(name).path("/var/tmp/held")).unwrap();
}

fn leader(fleet: &Fleet) -> String {
    let nodes = fleet.nodes("{{.Hostname}} {{.ManagerStatus}}");
    nodes.iter().find_map(|node| node.strip_suffix(" Leader")).unwrap().to_owned()
}

#[test]
fn release_whose_daemon_exits_or_hangs_affects_one_node_and_is_taken_back() {
    let fleet = cluster();
    fleet.import_busybox();
    fleet.machine("m1").hoist("service create --name idle --mode global --init busybox sleep 600").ok();
    let containers = fleet.containers(&NODES);
    assert_eq!(containers.len(), NODES.len());

    // The second timeout is longer than a silent node is usually given.
    for (release, timeout, reason) in
        [("exits", "2m", "this release is broken"), ("hangs", "20s", "not ready within 20 s")]
    {
        let daemons = NODES.map(|name| fleet.daemon_process(name));
        let error = fleet.hoist(&format!("{} --timeout {timeout}", upgrade_to(release))).fails(1);
        assert!(error.contains(reason) && error.contains("earlier release back"), "{error}");

        fleet.wait_for_nodes(&NODES);
        let restarted = NODES.into_iter().zip(daemons).filter(|(name, before)| fleet.daemon_process(name) != *before);
        assert_eq!(restarted.count(), 1);
        assert!(NODES.iter().all(|name| fleet.runs(name, "one")));
        assert_eq!(fleet.containers(&NODES), containers);
    }
}

#[test]
fn upgrade_is_completed_after_its_client_or_the_leader_was_killed() {
    let fleet = cluster();

    // Before anything is installed, when the first node is announced to restart, and while it does.
    for request in [r"^unpack \d", r"^POST \S*/nodes/\S+/update", r"^start_step \d", r"^await_step \d"] {
        fleet.interrupt(&upgrade_to("two"), request);
        fleet.wait_for_nodes(&NODES);
    }

    // The node has no daemon now, and must get one without the client.
    let (command, name) = upgrade_until(&fleet, "two", "starting");
    fleet.machines.kill_laptop_command();
    command.finish();
    release_hold(&fleet, name);
    assert!(wait_until(|| fleet.runs(name, "two")));
    fleet.wait_for_nodes(&NODES);
    complete_upgrade(&fleet, "two");

    // With one manager restarting and the leader gone, the cluster has no majority for a moment.
    let former_leader = leader(&fleet);
    let (command, name) = upgrade_until(&fleet, "one", "starting");
    assert_ne!(name, former_leader, "followers go first");
    fleet.machine(&former_leader).sh("kill -9 $(cat /run/hoist/hoist.pid)").ok();
    release_hold(&fleet, name);
    assert!(wait_until(|| fleet.machine(&former_leader).sh("hoist version").code == 0));

    // The command may have survived that, or not.
    command.finish();
    fleet.wait_for_nodes(&NODES);
    complete_upgrade(&fleet, "one");
}

#[test]
fn upgrade_is_completed_after_a_power_cut_at_each_step() {
    let mut fleet = cluster();

    for step in ["before-installing", "installed", "starting"] {
        let (command, name) = upgrade_until(&fleet, "two", step);
        let machine = fleet.machines.get_mut(name);
        machine.cut_power();
        machine.boot();
        release_hold(&fleet, name);

        let error = command.finish().fails(1);
        assert!(error.contains(name) && error.contains("repeat the command"), "{step}: {error}");
        fleet.wait_for_nodes(&NODES);
    }

    complete_upgrade(&fleet, "two");
}
