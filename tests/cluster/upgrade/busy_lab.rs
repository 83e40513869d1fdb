//! Three managers of an earlier release are upgraded one by one, while a database is written to, a route is requested
//! and a job runs.

use std::{
    collections::BTreeSet,
    fs,
    process::{Child, Stdio},
};

use super::{NEWEST, agreed};
use crate::support::{HOIST, TestHost, cluster::TestCluster, observed, postgres, wait_until};

const NODES: usize = 3;

/// The writer logs the id of each row that the database has acknowledged. It looks the name up for each of them.
const PROJECT: &str = r#"
name: shop
services:
  db:
    image: postgres
    volumes: ['data:/var/lib/postgresql/data']
    healthcheck: {test: [CMD, pg_isready], interval: 1s, start_period: 60s}
    deploy: {placement: {constraints: [node.id == DATABASE_NODE]}}
  writer:
    image: postgres
    init: true
    environment: {PGHOST: db}
    command:
      - sh
      - -c
      - |
        until psql -qc 'create table rows (id serial)' 2>/dev/null; do sleep 0.2; done
        for row in $$(seq 5000); do psql -qAtc 'insert into rows default values returning id' 2>&1; sleep 0.05; done
    deploy: {placement: {constraints: [node.id != DATABASE_NODE]}}
  web:
    image: busybox
    init: true
    command: sh -c 'echo served >/tmp/index.html; exec httpd -f -h /tmp'
    x-hoist-route: shop.localhost
    deploy: {replicas: 2}
volumes: {data: {}}
"#;

const REQUEST: &str = "curl -ksS --max-time 10 https://shop.localhost/";

/// Requests the route on one node, and writes the responses and errors to a file.
struct Visitor(Child);

impl Visitor {
    fn start(host: &TestHost) -> Self {
        assert!(wait_until(|| host.other("sh", &["-c", REQUEST]).stdout == "served\n"));

        let script = format!("for request in $(seq 2500); do {REQUEST}; sleep 0.05; done >responses 2>&1");
        Self(host.command("sh").args(["-c", &script]).stdin(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Visitor {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn responses(host: &TestHost) -> Vec<String> {
    fs::read_to_string(host.path().join("responses")).unwrap_or_default().lines().map(Into::into).collect()
}

fn acknowledged_rows(cluster: &TestCluster) -> Vec<String> {
    cluster.hosts[0].hoist(&["service", "logs", "--raw", "shop_writer"]).stdout.lines().map(Into::into).collect()
}

/// Returns the running containers of all nodes, with their processes and start times.
fn running_containers(cluster: &TestCluster) -> BTreeSet<String> {
    let mut containers = BTreeSet::new();
    for host in &cluster.hosts {
        for id in host.hoist(&["ps", "-q"]).ok().lines() {
            containers.insert(host.hoist(&["inspect", "-f", "{{.Name}} {{.State.Pid}} {{.State.StartedAt}}", id]).ok());
        }
    }
    containers
}

/// Waits until the database and every node's proxy have done more work.
fn wait_for_traffic(cluster: &TestCluster) {
    let rows = acknowledged_rows(cluster).len();
    assert!(wait_until(|| acknowledged_rows(cluster).len() > rows + 20));

    for host in &cluster.hosts {
        let count = responses(host).len();
        assert!(wait_until(|| observed(responses(host).len()) > count + 10));
    }
}

/// Starts the lab with the earlier release's daemon, and deploys with that release's client.
fn start_lab(earlier: &str) -> TestCluster {
    let mut cluster = TestCluster::new(0);
    for _ in 0..NODES {
        cluster.add_host(TestHost::of(earlier, &[]));
    }
    cluster.init(&[]);
    for node in 1..NODES {
        cluster.join(node, "manager");
    }
    cluster.wait_for(0, NODES, NODES);

    // Each import has another id, and `up` replaces the tasks if the leader has another image under their image's name.
    let host = &cluster.hosts[0];
    host.busybox();
    host.hoist(&["save", "-o", "image.tar", "busybox"]).ok();
    for other in &cluster.hosts[1..] {
        other.hoist(&["load", "-i", host.path().join("image.tar").to_str().unwrap()]).ok();
    }

    let import = postgres::import_arguments(host.path(), "postgres");
    host.other(earlier, &import.iter().map(String::as_str).collect::<Vec<_>>()).ok();
    host.write("compose.yaml", &PROJECT.replace("DATABASE_NODE", &cluster.node_id(1)));
    host.other(earlier, &["up", "-d", "--wait"]).ok();

    let work = "echo started; until [ -e /finish ]; do sleep 0.2; done; echo finished";
    host.other(earlier, &["job", "submit", "busybox", "sh", "-c", work]).ok();
    host.other(earlier, &["job", "submit", "--after", "1", "busybox", "true"]).ok();
    assert!(wait_until(|| host.job_state("1") == "running"));

    cluster
}

fn upgrade_node(cluster: &mut TestCluster, node: usize) {
    cluster.hosts[node].replace_daemon(HOIST, &[]);

    let upgraded = format!("{} {}\n", cluster.node_id(node), env!("CARGO_PKG_VERSION"));
    for (index, host) in cluster.hosts.iter().enumerate() {
        let versions = || host.hoist(&["node", "ls", "--format", "{{.ID}} {{.EngineVersion}}"]).stdout;
        assert!(wait_until(|| versions().contains(&upgraded)));
        cluster.wait_for(index, NODES, NODES);
    }
}

#[test]
#[ignore = "needs an earlier release: tests/run --upgrade COMMIT"]
fn busy_lab_of_an_earlier_release_upgrades_without_restarting_a_task() {
    let earlier = std::env::var("HOIST_EARLIER_BUILD").expect("HOIST_EARLIER_BUILD names the earlier binary");
    let mut cluster = start_lab(&earlier);
    let visitors: Vec<Visitor> = cluster.hosts.iter().map(Visitor::start).collect();
    wait_for_traffic(&cluster);
    let containers = running_containers(&cluster);
    assert_eq!(containers.len(), 5, "{containers:#?}");

    // The leader is first, so that an earlier release leads a later one too.
    for node in 0..NODES {
        upgrade_node(&mut cluster, node);

        // The mixed cluster takes new work, and the unchanged file changes nothing, with either client.
        for client in [earlier.as_str(), HOIST] {
            cluster.hosts[0].other(client, &["up", "-d"]).ok();
            assert_eq!(cluster.hosts[node].other(client, &["job", "run", "busybox", "echo", "ran"]).ok(), "ran\n");
        }

        wait_for_traffic(&cluster);
        assert_eq!(running_containers(&cluster), containers, "after the upgrade of node {node}");
    }
    assert!(wait_until(|| cluster.hosts.iter().all(|host| agreed(host) == NEWEST)));

    // The database has got its claim, with its container running all the time.
    let claims = || cluster.hosts[0].hoist(&["compose", "data", "--format", "{{.Service}} {{.State}}"]).stdout;
    assert!(wait_until(|| claims().contains("db present")));
    assert_eq!(running_containers(&cluster), containers);

    drop(visitors);
    for (node, host) in cluster.hosts.iter().enumerate() {
        let failed: Vec<String> = responses(host).into_iter().filter(|response| response != "served").collect();
        assert_eq!(failed, [""; 0], "requests to node {node} have failed");
    }

    let host = &cluster.hosts[0];
    let acknowledged = acknowledged_rows(&cluster);
    let stored = host.hoist(&["compose", "exec", "-T", "db", "psql", "-Atc", "select id from rows"]).ok();
    let missing: Vec<&String> = acknowledged.iter().filter(|row| !stored.lines().any(|id| id == *row)).collect();
    assert!(!acknowledged.is_empty() && missing.is_empty(), "writes have failed or are lost: {missing:#?}");

    // The earlier release's supervisor runs this command, and reports the job's exit.
    host.hoist(&["job", "exec", "1", "touch", "/finish"]);
    assert!(wait_until(|| host.job_state("1") == "completed" && host.job_state("2") == "completed"));
    assert_eq!(host.hoist(&["job", "logs", "1"]).ok(), "started\nfinished\n");
}
