//! What the daemon does for these commands: it holds the protocol back, waits for restarts, and tests tunnels.

use hoist_proto::{label, protocol::Protocol};
use serde_json::{Value, json};

use crate::support::{
    HOIST, TestHost,
    cluster::{TestCluster, address},
    observed, wait_until,
};

fn request(host: &TestHost, path: &str, flags: &[&str]) -> String {
    let socket = host.socket().display().to_string();
    let url = format!("http://x{path}");
    host.other("curl", &[&["-sS", "--fail-with-body", "--unix-socket", &socket, &url], flags].concat()).ok()
}

fn get(host: &TestHost, path: &str) -> Value {
    serde_json::from_str(&request(host, path, &[])).unwrap()
}

fn set_cluster_labels(host: &TestHost, labels: &Value) {
    let path = format!("/swarm/update?version={}", get(host, "/swarm")["Version"]["Index"]);
    request(host, &path, &["--json", &json!({ "Labels": labels }).to_string()]);
}

fn status(host: &TestHost, node: &str) -> String {
    host.hoist(&["node", "inspect", "-f", "{{.Status.State}}", node]).stdout.trim().to_owned()
}

#[test]
fn protocol_rises_only_when_the_label_of_the_upgrade_is_removed() {
    let older = ["--cluster-protocol", "1"];
    let mut cluster = TestCluster::new(0);
    cluster.add_with(&older);
    cluster.init(&[]);
    cluster.wait_for(0, 1, 1);
    set_cluster_labels(&cluster.hosts[0], &json!({ label::UPGRADE: "9.9.9" }));

    cluster.hosts[0].replace_daemon(HOIST, &[]);
    cluster.wait_for(0, 1, 1);
    let host = &cluster.hosts[0];
    for edit in ["swarm update --task-history-limit 3", "swarm join-token --rotate worker"] {
        host.hoist(&edit.split(' ').collect::<Vec<_>>()).ok();
    }

    let advice = "the upgrade to 9.9.9 is not finished; once every node runs it, run \"hoist swarm upgrade --finish\"";
    let refusal = host.hoist(&["swarm", "update", "--image-copies", "3"]).fails(1);
    assert!(refusal.contains(advice), "{refusal}");
    assert!(host.hoist(&["node", "ls"]).stderr.contains(advice));

    let commit = host.hoist(&["node", "ls", "--format", "{{.GitCommit}} {{.BuildTime}}"]).ok();
    let (id, time) = crate::support::source_commit().unwrap_or_default();
    assert_eq!(commit.trim(), format!("{id} {time}").trim());

    for flags in [&older[..], &[]] {
        cluster.hosts[0].replace_daemon(HOIST, flags);
        cluster.wait_for(0, 1, 1);
    }
    let host = &cluster.hosts[0];
    assert_eq!(get(host, "/swarm")["Protocol"], 1);

    set_cluster_labels(host, &json!({}));
    assert!(wait_until(|| observed(get(host, "/swarm"))["Protocol"] == Protocol::NEWEST.number()));
}

#[test]
fn restarting_node_is_not_declared_down_even_by_a_new_leader() {
    let mut cluster = TestCluster::new(3);
    cluster.init(&["--dispatcher-heartbeat", "2s"]);
    (1..3).for_each(|at| cluster.join(at, "worker"));
    cluster.wait_for(0, 3, 1);
    let restarting = cluster.node_id(1);
    let lost = cluster.node_id(2);

    let announcement = format!("{}={}", label::RESTARTING_UNTIL, i64::from(u32::MAX));
    cluster.hosts[0].hoist(&["node", "update", "--label-add", &announcement, &restarting]).ok();

    for (decisions, has_new_leader) in [(1, false), (2, true)] {
        cluster.hosts[1].kill_daemon();
        cluster.hosts[2].kill_daemon();
        if has_new_leader {
            cluster.hosts[0].replace_daemon(HOIST, &[]);
        }

        // The node without the label shows that the usual time is over.
        let manager = &cluster.hosts[0];
        assert!(wait_until(|| status(manager, &lost) == "down"));
        assert!(wait_until(|| manager.daemon_log().matches("because it is being restarted").count() >= decisions));
        assert_eq!(status(manager, &restarting), if has_new_leader { "unknown" } else { "ready" });

        if !has_new_leader {
            (1..3).for_each(|at| cluster.hosts[at].start_daemon());
            cluster.wait_for(0, 3, 1);
            assert!(wait_until(|| get(&cluster.hosts[1], "/info")["Swarm"]["HasSession"] == true));
        }
    }

    let manager = &cluster.hosts[0];
    let expired = format!("{}=1", label::RESTARTING_UNTIL);
    manager.hoist(&["node", "update", "--label-add", &expired, &restarting]).ok();
    assert!(wait_until(|| status(manager, &restarting) == "down"));
}

#[test]
fn tunnels_of_a_paused_node_are_tested_in_a_cluster_without_tasks() {
    let cluster = TestCluster::new(2);
    cluster.init(&[]);
    let token = cluster.token("worker");
    let manager = &cluster.hosts[0];
    cluster.hosts[1].hoist(&["swarm", "join", "--availability", "pause", "--token", &token, &address(0)]).ok();
    cluster.wait_for(0, 2, 1);

    let path = format!("/hoist/v1/nodes/{}/tunnels", cluster.node_id(1));
    assert_eq!(get(manager, &path), json!([{ "to": address(0), "port": 4789, "state": "working" }]));

    // Only the way to the manager is closed.
    let rule = "table inet test { chain input { type filter hook input priority 0; udp dport 4789 drop; }; }";
    manager.other("nft", &[rule]).ok();
    assert_eq!(get(manager, &path), json!([{ "to": address(0), "port": 4789, "state": "blocked" }]));
}
