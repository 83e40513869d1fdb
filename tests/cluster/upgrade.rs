//! Upgrades a cluster node by node while its services run, with two builds side by side.
//!
//! The older build is this binary, limited to the first version of the cluster's protocol. It reports no version, and a
//! manager that receives a feature of a later version stops, as a real older binary would. With
//! `HOIST_EARLIER_BUILD=/path/to/hoist`, a real older binary is used.

mod busy_lab;

use crate::support::{
    HOIST, TestHost,
    cluster::{TestCluster, address},
    wait_until,
};

/// The newest version of the cluster's protocol.
const NEWEST: &str = "23";

/// Returns the older build, and the flags of its daemon.
fn earlier() -> (String, &'static [&'static str]) {
    match std::env::var("HOIST_EARLIER_BUILD") {
        Ok(program) => (program, &[]),
        Err(_) => (HOIST.to_owned(), &["--cluster-protocol", "1"]),
    }
}

/// Returns the protocol version that the managers have agreed on, as a host with this binary shows it.
fn agreed(host: &TestHost) -> String {
    let shown = host.other("curl", &["-s", "--unix-socket", host.socket().to_str().unwrap(), "http://x/swarm"]).ok();
    let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
    shown["Protocol"].to_string()
}

/// Returns the number of a service's running tasks, as its manager reports it.
fn running(host: &TestHost, service: &str) -> usize {
    let shown = host.hoist(&["service", "ps", "-f", "desired-state=running", "--format", "{{.CurrentState}}", service]);
    shown.stdout.lines().filter(|line| line.starts_with("Running")).count()
}

/// Returns the containers of a service on all hosts, with their start times.
fn containers(cluster: &TestCluster, service: &str) -> Vec<String> {
    let filter = format!("label=hoist.service.name={service}");
    let of = |host: &TestHost| {
        let ids = host.hoist(&["ps", "-q", "--no-trunc", "-f", &filter]).ok();
        let ids: Vec<&str> = ids.split_whitespace().collect();
        if ids.is_empty() {
            return String::new();
        }
        host.hoist(&[&["inspect", "-f", "{{.Id}} {{.State.StartedAt}}"], &ids[..]].concat()).ok()
    };
    let mut all: Vec<String> =
        cluster.hosts.iter().flat_map(|host| of(host).lines().map(str::to_owned).collect::<Vec<_>>()).collect();
    all.sort();
    all
}

#[test]
fn cluster_is_upgraded_node_by_node_while_services_run() {
    let (program, flags) = earlier();
    let mut cluster = TestCluster::new(0);
    for _ in 0..4 {
        cluster.add_host(TestHost::of(&program, flags));
    }
    cluster.init(&[]);
    (1..3).for_each(|at| cluster.join(at, "manager"));
    cluster.join(3, "worker");
    (0..3).for_each(|at| cluster.wait_for(at, 4, 3));
    cluster.hosts.iter().for_each(TestHost::busybox);
    let create = ["service", "create", "--name", "web", "--mode", "global", "--stop-grace-period", "0s"];
    cluster.hosts[0].hoist(&[&create[..], &["busybox", "sleep", "600"]].concat()).ok();
    assert!(wait_until(|| running(&cluster.hosts[0], "web") == 4));
    let before = containers(&cluster, "web");
    assert_eq!(before.len(), 4);
    // Builds that only know the first version do not report it.
    let version = agreed(&cluster.hosts[0]).parse::<u32>().unwrap_or(1).to_string();

    // Upgrade one after the other, the leader first, so that old and new managers both lead and follow. After each step
    // all nodes must be ready, and the others must see what is written through the new one.
    for at in 0..3 {
        cluster.hosts[at].replace_daemon(HOIST, &[]);
        (0..3).for_each(|other| cluster.wait_for(other, 4, 3));
        let (label, node) = (format!("round={at}"), cluster.node_id(3));
        cluster.hosts[at].hoist(&["node", "update", "--label-add", &label, &node]).ok();
        for (other, host) in cluster.hosts[..3].iter().enumerate() {
            let read = || host.hoist(&["node", "inspect", "-f", "{{.Spec.Labels.round}}", &node]).stdout;
            assert!(wait_until(|| read().trim() == at.to_string()), "host {other} reads {:?}", read());
        }
        // Create and remove tasks under leaders of both versions.
        let (name, count) = (format!("job{at}"), "3");
        let job = ["service", "create", "-d", "--name", &name, "--mode", "replicated-job", "--replicas", count];
        cluster.hosts[at].hoist(&[&job[..], &["busybox", "true"]].concat()).ok();
        let done = || {
            let states = ["service", "ps", "--format", "{{.CurrentState}}", &name];
            cluster.hosts[at].hoist(&states).stdout.lines().filter(|line| line.starts_with("Complete")).count()
        };
        assert!(wait_until(|| done() == 3), "{}", cluster.hosts[at].hoist(&["service", "ps", &name]).stdout);
        if at < 2 {
            assert_eq!(agreed(&cluster.hosts[at]), version, "a manager of the older program is there");
        }
    }
    assert!(wait_until(|| (0..3).all(|at| agreed(&cluster.hosts[at]) == NEWEST)), "{}", agreed(&cluster.hosts[0]));
    assert_eq!(containers(&cluster, "web"), before, "the upgrade has stopped a task");
    // The worker still runs the older binary, and works as before.
    cluster.hosts[0].hoist(&["service", "update", "-d", "--env-add", "A=1", "--force", "web"]).ok();
    let mut after = Vec::new();
    let has_reached_all = wait_until(|| {
        after = containers(&cluster, "web");
        after.len() == 4 && after.iter().all(|container| !before.contains(container))
    });
    assert!(has_reached_all, "{after:?}");
    assert!(wait_until(|| running(&cluster.hosts[0], "web") == 4));

    // Older binaries are now refused with a clear message: as a new manager, on promotion, and on a former manager.
    cluster.add_host(TestHost::of(&program, flags));
    let (token, manager) = (cluster.token("manager"), format!("{}:2377", address(0)));
    let refused = cluster.hosts[4].hoist(&["swarm", "join", "--token", &token, &manager]).fails(1);
    assert!(refused.contains(&format!("only up to version {version}")), "{refused}");
    assert!(
        refused.contains(&format!("the managers use version {NEWEST}: install a newer hoist on the node")),
        "{refused}"
    );
    let worker = cluster.node_id(3);
    let refused = cluster.hosts[1].hoist(&["node", "promote", &worker]).fails(1);
    assert!(refused.contains("install a newer hoist on the node before it becomes a manager"), "{refused}");
    cluster.hosts[3].replace_daemon(HOIST, &[]);
    cluster.wait_for(0, 4, 3);
    assert_eq!(containers(&cluster, "web"), after, "no container has noticed");
    assert!(wait_until(|| cluster.hosts[1].hoist(&["node", "promote", &worker]).code == 0));
    cluster.wait_for(0, 4, 4);
}

#[test]
fn older_binary_refuses_state_that_it_cannot_read() {
    let mut cluster = TestCluster::new(2);
    cluster.init(&[]);
    cluster.join(1, "manager");
    (0..2).for_each(|at| cluster.wait_for(at, 2, 2));
    assert!(wait_until(|| agreed(&cluster.hosts[1]) == NEWEST));
    let (program, flags) = (HOIST, ["--cluster-protocol", "1"]);
    let host = &mut cluster.hosts[1];
    host.kill_daemon();
    let refusal = host.try_start_daemon_with(program, &flags).unwrap_err();
    assert!(
        refusal.contains(&format!(
            "version {NEWEST} of the cluster's protocol, but this binary supports versions up to 1"
        )),
        "{refusal}"
    );
    assert!(refusal.contains("install a newer hoist here"), "{refusal}");
    // With the current binary, the node works as before.
    host.replace_daemon(HOIST, &[]);
    (0..2).for_each(|at| cluster.wait_for(at, 2, 2));

    // A cluster that is limited to the older version can go back to the older binary.
    let mut kept = TestCluster::new(0);
    kept.add_with(&flags);
    kept.init(&[]);
    kept.wait_for(0, 1, 1);
    assert_eq!(agreed(&kept.hosts[0]), "1");
    let refused = kept.hosts[0].hoist(&["network", "create", "-d", "overlay", "--ingress", "mine"]).fails(1);
    assert!(
        refused.contains("needs version 2 of the cluster's protocol, but the cluster uses version 1: manager"),
        "{refused}"
    );
    kept.hosts[0].replace_daemon(HOIST, &[]);
    kept.wait_for(0, 1, 1);
    assert!(wait_until(|| agreed(&kept.hosts[0]) == NEWEST));
    let wrong = kept.hosts[0].try_start_daemon_with(HOIST, &["--cluster-protocol", "99"]).unwrap_err();
    assert!(
        wrong.contains("invalid value \"99\" for --cluster-protocol")
            && wrong.contains(&format!("expected 1 to {NEWEST}")),
        "{wrong}"
    );
}
