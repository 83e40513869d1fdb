//! `hoist lab`: machines are created, disconnected, slowed down, killed and removed, as the kernel shows.
#![allow(clippy::print_stderr)]

use crate::support::{lab::TestLab, wait_until};

/// Returns whether a machine gets a response from an address, which may be a refusal.
fn reaches(lab: &TestLab, from: &str, to: &str) -> bool {
    let words = format!("exec 3<>/dev/tcp/{to}/9");
    let done = lab.lab(&["exec", from, "--", "timeout", "1", "bash", "-c", &words]);
    done.stderr.contains("refused")
}

/// Waits for a response, which may take a moment on a busy machine.
fn is_reached(lab: &TestLab, from: &str, to: &str) -> bool {
    wait_until(|| reaches(lab, from, to))
}

#[test]
fn lab_machines_are_created_partitioned_and_removed() {
    let lab = TestLab::up(&["--managers", "2", "--workers", "1", "--no-swarm"]);
    let (m1, m2, w1) = ("10.213.0.1", "10.213.0.2", "10.213.0.3");
    let states = lab.lab(&["ls", "--format", "{{.Name}} {{.Role}} {{.Address}} {{.State}}"]).ok();
    assert_eq!(states, "m1 manager 10.213.0.1 running\nm2 manager 10.213.0.2 running\nw1 worker 10.213.0.3 running\n");
    assert!(is_reached(&lab, "m2", m1) && is_reached(&lab, "m1", w1));

    // One machine is separated from all others.
    lab.lab(&["cut", "m1"]).ok();
    assert!(!reaches(&lab, "m2", m1) && !reaches(&lab, "m1", w1) && is_reached(&lab, "w1", m2));
    lab.lab(&["heal", "m1"]).ok();
    assert!(is_reached(&lab, "m2", m1));

    // Only one direction of one connection is cut: either the response or the request is lost.
    lab.lab(&["cut", "m1", "--from", "m2", "--hears"]).ok();
    assert!(!reaches(&lab, "m2", m1) && !reaches(&lab, "m1", m2) && is_reached(&lab, "m1", w1));
    let faults = lab.lab(&["ls", "--format", "{{.Name}}:{{.Faults}}"]).ok();
    assert_eq!(faults, "m1:not heard by m2\nm2:does not hear m1\nw1:\n");
    lab.lab(&["heal"]).ok();
    assert!(is_reached(&lab, "m1", m2));

    lab.lab(&["cut", "m1", "--from", "m1"]).fails(125);
    assert!(lab.lab(&["cut", "x9"]).fails(1).contains("the machines are m1, m2, w1"));
    lab.lab(&["up"]).fails(1);

    lab.lab(&["down"]).ok();
    assert_eq!(lab.leftovers(), Vec::<String>::new());
    assert!(lab.lab(&["ls"]).fails(1).contains("lab \"lab\" does not exist"));
    assert!(!lab.hoist(&["context", "ls", "-q"]).ok().contains("lab-m1"));
}

#[test]
fn power_loss_kills_containers_but_daemon_loss_does_not() {
    let lab = TestLab::up(&["--managers", "1", "--workers", "0", "--no-swarm"]);
    let status = |lab: &TestLab| lab.on("m1", &["ps", "-a", "--format", "{{.State}}"]).ok();
    let id = lab.on("m1", &["run", "-d", "hoist/hello"]).ok();

    lab.lab(&["kill", "--daemon", "m1"]).ok();
    assert_eq!(lab.lab(&["ls", "--format", "{{.State}}"]).ok(), "down\n");
    lab.lab(&["start", "m1"]).ok();
    assert_eq!(status(&lab), "running\n");

    // An open connection would keep the container's namespace in the same way.
    let pid = lab.on("m1", &["inspect", "-f", "{{.State.Pid}}", id.trim()]).ok();
    let _namespace = std::fs::File::open(format!("/proc/{}/ns/net", pid.trim())).unwrap();
    let links = || lab.lab(&["exec", "m1", "--", "ip", "-o", "link"]).ok();
    assert!(links().contains(": veth"), "{}", links());

    let mut reader =
        std::process::Command::new("tail").arg("-F").arg(lab.data_root("m1").join("none")).spawn().unwrap();
    lab.lab(&["kill", "m1"]).ok();
    let readers_end = reader.try_wait().unwrap();
    reader.kill().unwrap();
    reader.wait().unwrap();
    assert_eq!(readers_end, None, "a program that only names the machine's files");
    assert!(!links().contains(": veth"), "{}", links());
    lab.lab(&["start", "m1"]).ok();
    assert_eq!(status(&lab), "exited\n");

    // A paused container also ends, although nothing monitors it any more.
    lab.on("m1", &["run", "-d", "--name", "stands", "hoist/hello"]).ok();
    lab.on("m1", &["pause", "stands"]).ok();
    lab.lab(&["stop", "m1"]).ok();
    lab.lab(&["down"]).ok();
    assert_eq!(lab.leftovers(), Vec::<String>::new());
}

#[test]
fn lab_slow_throttles_a_link() {
    let lab = TestLab::up(&["--managers", "2", "--workers", "0", "--no-swarm"]);
    let queue = |lab: &TestLab| lab.lab(&["exec", "m1", "--", "tc", "qdisc", "show", "dev", "eth0"]).ok();
    lab.lab(&["slow", "m1", "--rate", "1m"]).ok();
    assert!(queue(&lab).contains("tbf") && queue(&lab).contains("rate 8388Kbit"), "{}", queue(&lab));
    assert_eq!(lab.lab(&["ls", "--format", "{{.Faults}}"]).ok(), "slow (rate 1m)\n\n");
    lab.lab(&["heal"]).ok();
    assert!(!queue(&lab).contains("tbf"));
    // Some kernels cannot delay packets, which is then reported.
    let delayed = lab.lab(&["slow", "m1", "--delay", "30ms", "--loss", "1"]);
    if delayed.code == 0 {
        assert!(queue(&lab).contains("netem") && queue(&lab).contains("delay 30ms"), "{}", queue(&lab));
    } else {
        assert!(delayed.stderr.contains("no netem"), "{}", delayed.stderr);
    }
    lab.lab(&["slow", "m1"]).fails(125);
}

/// Returns the ids and states of the nodes as a machine's daemon shows them. All machines have the same hostname.
fn nodes(lab: &TestLab, at: &str) -> Vec<String> {
    let done = lab.on(at, &["node", "ls", "--format", "{{.ID}} {{.Status}} {{.ManagerStatus}}"]);
    done.stdout.lines().map(|line| line.trim().to_owned()).collect()
}

fn count(nodes: &[String], word: &str) -> usize {
    nodes.iter().filter(|line| line.split(' ').any(|other| other == word)).count()
}

/// Changes that a leader has acknowledged survive a power failure, on the remaining managers and, after its return, on
/// the leader itself. A machine that is disconnected from the others does not take part in their decisions, and learns
/// of them once it is connected again.
#[test]
fn cluster_survives_leader_loss_and_a_partition() {
    let lab = TestLab::up(&["--managers", "3", "--workers", "1"]);
    // From the start, the cluster tolerates the loss of any manager.
    assert_eq!(count(&nodes(&lab, "m1"), "Reachable"), 2, "{:?}", nodes(&lab, "m1"));
    assert!(wait_until(|| count(&nodes(&lab, "m1"), "Ready") == 4), "{:?}", nodes(&lab, "m1"));
    let id = nodes(&lab, "m1")[0].split(' ').next().unwrap_or_default().to_owned();
    let labels = |at: &str| lab.on(at, &["node", "inspect", &id, "--format", "{{json .Spec.Labels}}"]).stdout;
    let write = |at: &str, name: &str| {
        let label = format!("{name}=1");
        wait_until(|| lab.on(at, &["node", "update", "--label-add", &label, &id]).code == 0)
    };
    assert!(write("m2", "before"));
    // Every manager knows the change.
    for at in ["m1", "m2", "m3"] {
        assert!(labels(at).contains("before"), "{at}");
    }

    lab.lab(&["kill", "m1"]).ok();
    assert!(wait_until(|| count(&nodes(&lab, "m2"), "Leader") == 1), "{:?}", nodes(&lab, "m2"));
    assert!(write("m3", "meanwhile"));
    lab.lab(&["start", "m1"]).ok();
    assert!(wait_until(|| labels("m1").contains("meanwhile") && labels("m1").contains("before")), "{}", labels("m1"));

    lab.lab(&["cut", "m3"]).ok();
    assert!(write("m1", "apart"));
    lab.lab(&["heal"]).ok();
    assert!(wait_until(|| labels("m3").contains("apart")), "{}", labels("m3"));

    // A manager that is left alone returns its last known state, and warns that it may be outdated.
    lab.lab(&["kill", "m1", "m2"]).ok();
    let told = lab.on("m3", &["node", "ls"]);
    assert!(
        told.stdout.contains(&id) && told.stderr.contains("no leader is reachable"),
        "{}{}",
        told.stdout,
        told.stderr
    );

    lab.lab(&["down"]).ok();
    assert_eq!(lab.leftovers(), Vec::<String>::new());
}

/// A machine that cannot be reached is recognised as lost long before it has missed three heartbeats. One without a
/// daemon still answers, and keeps its tasks for that time.
#[test]
fn unreachable_machine_is_detected_sooner_than_a_stopped_daemon() {
    let lab = TestLab::up(&["--managers", "1", "--workers", "2"]);
    assert!(wait_until(|| count(&nodes(&lab, "m1"), "Ready") == 3), "{:?}", nodes(&lab, "m1"));
    lab.lab(&["kill", "w2"]).ok();
    assert!(wait_until(|| count(&nodes(&lab, "m1"), "Down") == 1), "{:?}", nodes(&lab, "m1"));
    // Missed heartbeats would be reported with a different reason.
    let ids = lab.on("m1", &["node", "ls", "-q"]).ok();
    let ids: Vec<&str> = ids.split_whitespace().collect();
    let reasons = lab.on("m1", &[&["node", "inspect", "-f", "{{.Status.Message}}"][..], &ids].concat()).ok();
    assert_eq!(reasons.trim(), "the node's machine does not answer");
    lab.lab(&["kill", "--daemon", "w1"]).ok();
    std::thread::sleep(std::time::Duration::from_secs(7));
    assert_eq!(count(&nodes(&lab, "m1"), "Down"), 1, "{:?}", nodes(&lab, "m1"));
}

/// The heartbeat is so long that only the check of the machine can find the loss. Most nodes do not call the new leader,
/// like those that are still looking for it; their machines answer, so they are not down.
#[test]
fn the_tasks_of_a_lost_leader_run_elsewhere() {
    let lab = TestLab::up(&["--managers", "3", "--workers", "2"]);
    assert!(wait_until(|| count(&nodes(&lab, "m1"), "Ready") == 5), "{:?}", nodes(&lab, "m1"));
    lab.on("m1", &["swarm", "update", "--dispatcher-heartbeat", "10m"]).ok();
    let on_managers = ["--constraint", "node.role==manager", "--replicas", "3", "hoist/hello"];
    lab.on("m1", &[&["service", "create", "--name", "web"][..], &on_managers].concat()).ok();
    let id = |at: &str| lab.on(at, &["info", "--format", "{{.Swarm.NodeID}}"]).ok().trim().to_owned();
    let leads = |at: &&str| nodes(&lab, at).contains(&format!("{} Ready Leader", id(at)));
    let leader = ["m1", "m2", "m3"].into_iter().find(leads).unwrap();
    let (lost, other) = (id(leader), if leader == "m1" { "m2" } else { "m1" });
    let running = || {
        let words = ["service", "ps", "--no-resolve", "--format", "{{.Node}} {{.CurrentState}}", "web"];
        let tasks = lab.on(other, &words).stdout;
        tasks.lines().filter(|line| line.contains(" Running") && !line.starts_with(&lost)).count()
    };
    assert_eq!(running(), 2);
    lab.lab(&["kill", "--daemon", "w1", "w2"]).ok();
    let began = std::time::Instant::now();
    lab.lab(&["kill", leader]).ok();
    assert!(wait_until(|| running() == 3), "{:?}", nodes(&lab, other));
    println!("elsewhere after {:?}", began.elapsed());
    assert_eq!(count(&nodes(&lab, other), "Down"), 1, "{:?}", nodes(&lab, other));
}

#[test]
fn a_machine_can_take_tasks_as_soon_as_it_has_joined() {
    let lab = TestLab::up(&["--managers", "1", "--workers", "1", "--no-swarm"]);
    lab.hoist(&["-c", "lab-m1", "swarm", "init", "--advertise-addr", "10.213.0.1"]).ok();
    let token = lab.hoist(&["-c", "lab-m1", "swarm", "join-token", "-q", "worker"]).ok();

    // The connection that follows the admission takes a second, because its first packet is lost.
    let lose_second = "add table ip late; add chain ip late in { type filter hook input priority 0; }; \
                       add rule ip late in tcp dport 2377 tcp flags == syn numgen inc mod 1000 1 drop";
    lab.lab(&["exec", "m1", "--", "nft", lose_second]).ok();

    lab.hoist(&["-c", "lab-w1", "swarm", "join", "--token", token.trim(), "10.213.0.1:2377"]).ok();
    assert_eq!(lab.hoist(&["-c", "lab-m1", "node", "ls", "--format", "{{.Status}}"]).ok(), "Ready\nReady\n");
}
