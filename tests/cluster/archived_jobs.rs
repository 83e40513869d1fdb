//! A finished job leaves the memory of its manager and its node, and users do not notice.

use std::fs;

use crate::support::{TestHost, cluster::TestCluster, wait_until};

const SCRIPT: &str = "echo $WORD; echo result > /result";

/// Returns the numbers of tasks and of kept containers that a node has on record.
fn on_record(host: &TestHost) -> [usize; 2] {
    let saved = fs::read(host.data_root().join("agent/assignments.json")).unwrap_or_default();
    let saved: serde_json::Value = serde_json::from_slice(&saved).unwrap_or_default();
    ["tasks", "kept"].map(|key| saved[key].as_object().map_or(0, serde_json::Map::len))
}

fn containers(host: &TestHost) -> usize {
    host.hoist(&["ps", "-aq"]).ok().lines().count()
}

/// Returns a manager and a worker, on which this many jobs have run and are archived.
fn cluster_with_archived_jobs(count: usize) -> TestCluster {
    let mut cluster = TestCluster::new(0);
    cluster.add().busybox();
    cluster.add();
    cluster.init(&["--dispatcher-heartbeat", "1s"]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);

    for _ in 0..count {
        let run =
            ["job", "run", "--constraint", "node.role==worker", "-e", "WORD=hello", "busybox", "sh", "-c", SCRIPT];
        assert_eq!(cluster.hosts[0].hoist(&run).ok(), "hello\n");
    }
    assert!(wait_until(|| on_record(&cluster.hosts[1]) == [0, count]));
    cluster
}

fn assert_first_job_is_readable(manager: &TestHost) {
    let output = |words: &[&str]| manager.hoist(words).ok();
    assert!(wait_until(|| manager.hoist(&["job", "logs", "1"]).stdout == "hello\n"));
    assert_eq!(output(&["job", "wait", "1"]), "1 completed (0)\n");
    assert!(output(&["job", "inspect", "--format", "json", "1"]).contains("WORD=hello"));
    assert!(output(&["sacct", "-j", "1"]).contains("COMPLETED"));

    let copy = manager.path().join("copy");
    output(&["job", "cp", "1:/result", &copy.display().to_string()]);
    assert_eq!(fs::read_to_string(&copy).unwrap(), "result\n");
    fs::remove_file(copy).unwrap();

    assert!(output(&["service", "ls", "--format", "{{.Name}}"]).lines().any(|name| name == "job-1"));
    assert!(output(&["service", "ps", "job-1"]).contains("Complete"));
    assert!(output(&["service", "logs", "job-1"]).contains("hello"));

    let task = output(&["service", "ps", "-q", "--no-trunc", "job-1"]);
    assert_eq!(output(&["logs", &format!("job-1.1.{}", task.trim())]), "hello\n");
}

#[test]
fn an_archived_job_is_read_requeued_and_removed_after_daemons_were_killed() {
    let mut cluster = cluster_with_archived_jobs(2);
    assert_first_job_is_readable(&cluster.hosts[0]);

    for host in &mut cluster.hosts {
        host.kill_daemon();
        host.start_daemon();
    }
    cluster.wait_for(0, 2, 1);
    let (manager, worker) = (&cluster.hosts[0], &cluster.hosts[1]);
    assert_first_job_is_readable(manager);

    manager.hoist(&["job", "requeue", "1"]).ok();
    assert_eq!(manager.hoist(&["job", "wait", "1"]).ok(), "1 completed (0)\n");
    assert_eq!(manager.hoist(&["job", "logs", "1"]).ok(), "hello\n");
    assert!(wait_until(|| on_record(worker) == [0, 2] && containers(worker) == 2));

    manager.hoist(&["job", "rm", "1", "2"]).ok();
    assert!(wait_until(|| on_record(worker) == [0, 0] && containers(worker) == 0));
    assert!(wait_until(|| manager.hoist(&["service", "ls", "-q"]).ok().is_empty()));
}

#[test]
fn a_node_that_was_away_removes_only_the_containers_of_removed_jobs() {
    let mut cluster = cluster_with_archived_jobs(2);
    let worker_id = cluster.node_id(1);
    cluster.hosts[1].kill_daemon();

    let manager = &cluster.hosts[0];
    let state = || manager.hoist(&["node", "inspect", "--format", "{{.Status.State}}", &worker_id]).ok();
    assert!(wait_until(|| state() == "down\n"));
    manager.hoist(&["job", "rm", "2"]).ok();
    assert!(wait_until(|| manager.hoist(&["node", "ps", "-q", &worker_id]).ok().lines().count() == 1));

    cluster.hosts[1].start_daemon();
    assert!(wait_until(|| on_record(&cluster.hosts[1]) == [0, 1] && containers(&cluster.hosts[1]) == 1));
    assert_first_job_is_readable(&cluster.hosts[0]);
}
