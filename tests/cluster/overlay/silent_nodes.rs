//! Load balancing while a node's daemon is dead, and its machine and its tasks still run.

use std::collections::BTreeSet;

use crate::support::{cluster::TestCluster, observed, wait_until};

#[test]
fn lost_leader_gets_no_new_connections_long_before_it_is_down() {
    let mut cluster = TestCluster::new(3);
    // No node is down before three heartbeats, which is longer than the test waits.
    cluster.init(&["--dispatcher-heartbeat", "60s"]);
    cluster.join(1, "manager");
    cluster.join(2, "manager");
    (0..3).for_each(|at| cluster.wait_for(at, 3, 3));
    cluster.hosts.iter().for_each(|host| host.busybox());

    let create = ["service", "create", "--name", "web", "--mode", "global", "-p", "8080:80", "-e", "NODE={{.Node.ID}}"];
    let serve = "mkdir /www && printf %s $NODE >/www/index.html && exec httpd -f -p 80 -h /www";
    let rest = ["--stop-grace-period", "0s", "busybox", "sh", "-c", serve];
    cluster.hosts[0].hoist(&[&create[..], &rest[..]].concat()).ok();

    let leader = cluster.leader(0).unwrap();
    let client = (leader + 1) % 3;
    let mut nodes: BTreeSet<String> = (0..3).map(|at| cluster.node_id(at)).collect();
    assert!(wait_until(|| observed(answering_nodes(&cluster, client)) == nodes));

    nodes.remove(&cluster.node_id(leader));
    cluster.hosts[leader].kill_daemon();
    assert!(wait_until(|| observed(answering_nodes(&cluster, client)) == nodes));
}

/// Returns the answers to so many requests that hardly any run misses one of three tasks.
fn answering_nodes(cluster: &TestCluster, client: usize) -> BTreeSet<String> {
    let answers = cluster.hosts[client].other("curl", &["-sm5", "-w", "\\n", "http://127.0.0.1:8080/?[1-60]"]).stdout;
    answers.lines().map(str::to_owned).collect()
}
