//! Metrics for Prometheus, and the history behind the dashboard's charts.

use std::time::Duration;

use serde_json::Value;

use crate::support::{TestHost, cluster::TestCluster, observed, wait::poll, wait_until};

const METRICS_FLAGS: &[&str] = &["--metrics-addr", "127.0.0.1:9323"];
const OWN_METRICS: &str = "http://127.0.0.1:9323/metrics";
const ALL_METRICS: &str = "http://127.0.0.1:9323/metrics?nodes=all";

/// Returns the values of a metric's samples that contain `label`.
fn values(page: &str, metric: &str, label: &str) -> Vec<f64> {
    let samples = page.lines().filter(|line| line.split(['{', ' ']).next() == Some(metric) && line.contains(label));
    samples.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
}

fn api(host: &TestHost, path: &str) -> Value {
    let socket = host.socket().display().to_string();
    let answer = host.other("curl", &["-sSf", "--unix-socket", &socket, &format!("http://localhost{path}")]);
    serde_json::from_str(&answer.ok()).unwrap()
}

fn run(host: &TestHost, flags: &str, script: &str) {
    let words = ["run", "-d"].into_iter().chain(flags.split(' ')).chain(["busybox", "sh", "-c", script]);
    host.hoist(&words.collect::<Vec<_>>()).ok();
}

/// `tests/vm/run` repeats it on cgroup v2.
#[test]
fn container_metrics_agree_with_stats() {
    let host = TestHost::with_flags(METRICS_FLAGS);
    host.busybox();
    let work = "head -c 8000000 /dev/zero | tee /cached >/dev/shm/held; echo ready; sleep 600";
    run(&host, "--name box --network none -m 64m --label token=sesame", work);
    assert!(wait_until(|| host.hoist(&["logs", "box"]).ok() == "ready\n"));
    host.hoist(&["pause", "box"]).ok();

    let page = host.get(OWN_METRICS);
    let value = |metric: &str| values(&page, metric, "name=\"box\"")[0];
    let stats = api(&host, "/containers/box/stats?stream=0&one-shot=1");
    let cpu = stats["cpu_stats"]["cpu_usage"]["total_usage"].as_f64().unwrap() / 1e9;
    assert!((value("container_cpu_usage_seconds_total") / cpu - 1.0).abs() < 0.05, "{cpu}\n{page}");

    // The kernel charges memory in batches, which it may return at any time.
    let shown = host.hoist(&["stats", "--no-stream", "--format", "{{.MemUsage}}", "box"]).ok();
    let mebibytes: f64 = shown.split_once("MiB").unwrap().0.parse().unwrap();
    assert!((value("container_memory_working_set_bytes") / 1048576.0 - mebibytes).abs() < 2.0, "{shown}\n{page}");
    assert!(value("container_memory_usage_bytes") > 8e6);
    assert_eq!(value("container_spec_memory_limit_bytes"), 64.0 * 1048576.0);
    assert_eq!(value("container_oom_events_total"), 0.0);
    assert_eq!(page.matches("name=\"box\"").count(), 11, "{page}");
    assert!(!page.contains("sesame"));
    host.hoist(&["rm", "-f", "box"]).ok();

    // The kill ends the first run, and with it the kernel's counter.
    let once = "[ -e /killed ] && echo again && sleep 600; echo >/killed; exec tail /dev/zero";
    run(&host, "--name hungry --network none -m 16m --memory-swap 16m --restart always", once);
    assert!(wait_until(|| host.hoist(&["logs", "hungry"]).ok() == "again\n"));
    let page = host.get(ALL_METRICS);
    assert_eq!(values(&page, "container_oom_events_total", ""), [1.0], "{page}");
    assert_eq!(values(&page, "hoist_node_up", ""), [1.0]);
}

/// Waits until Prometheus answers a query with this value.
#[track_caller]
fn expect_query(host: &TestHost, query: &str, value: u32) {
    let answer = || host.other("promtool", &["query", "instant", "http://127.0.0.1:9090", query]).stdout;
    assert!(wait_until(|| answer().contains(&format!("=> {value} @"))), "{query}");
}

#[test]
fn prometheus_scrapes_three_nodes_through_one_target() {
    let mut cluster = TestCluster::new(0);
    for _ in 0..3 {
        let host = cluster.add_with(METRICS_FLAGS);
        host.busybox();
        run(host, "--name box --label com.docker.compose.project=sh\"op", "sleep 600");
    }
    cluster.init(&[]);
    cluster.join(1, "manager");
    cluster.join(2, "worker");
    cluster.wait_for(0, 3, 2);

    let [first, second, worker] = &mut cluster.hosts[..] else { unreachable!() };
    first.write("alerts.yml", include_str!("../../../examples/monitoring/alerts.yml"));
    first.write("prometheus.yml", &include_str!("../../../examples/monitoring/prometheus.yml").replace("30s", "2s"));
    first.serve(
        &[
            "prometheus",
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=tsdb",
            "--web.listen-address=127.0.0.1:9090",
        ],
        9090,
    );

    let nodes = r#"count(sum by (node) (container_memory_working_set_bytes{container_label_com_docker_compose_project='sh"op'}))"#;
    expect_query(first, nodes, 3);
    expect_query(first, "count(hoist_disk_free_bytes > 0)", 3);
    expect_query(first, "sum(swarm_manager_nodes{state='ready'})", 3);

    // Some of Docker's names break Prometheus' conventions.
    let lint = first.other("sh", &["-c", &format!("curl -sS '{ALL_METRICS}' | promtool check metrics")]).stderr;
    assert!(lint.lines().all(|line| line.starts_with("engine_") || line.starts_with("swarm_")), "{lint}");
    assert!(worker.other("curl", &["-s", ALL_METRICS]).ok().contains("not a swarm manager"));
    assert!(first.other("curl", &["-s", &format!("{OWN_METRICS}?nodes=w1")]).ok().contains("expected all"));

    // A node that hangs is harder than one that refuses connections.
    worker.other("kill", &["-STOP", &worker.daemon_pid().to_string()]).ok();
    expect_query(first, "count(ALERTS{alertname='HoistNodeDown'})", 1);
    expect_query(first, nodes, 2);
    worker.kill_daemon();

    second.kill_daemon();
    expect_query(first, "hoist_cluster_has_leader", 0);
    expect_query(first, "absent(swarm_manager_nodes)", 1);
    expect_query(first, "hoist_unchecked > bool 0", 1);
    expect_query(first, "sum(hoist_node_up)", 1);
}

/// Returns a function that fetches pages of the dashboard.
fn sign_in(host: &TestHost) -> impl Fn(&str) -> String {
    let link = host.hoist(&["dashboard"]).ok();
    host.other("curl", &["-sSf", "-c", "jar", link.trim()]).ok();
    let base = link.split_once("/enter").unwrap().0.to_owned();
    move |path| host.other("curl", &["-sSf", "-b", "jar", &format!("{base}{path}")]).ok()
}

#[test]
fn charts_are_recorded_without_a_viewer_and_outlive_containers_and_nodes() {
    let mut cluster = TestCluster::new(2);
    cluster.hosts.iter().for_each(TestHost::busybox);
    cluster.init(&[]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    let worker_id = cluster.node_id(1);

    let [manager, worker] = &mut cluster.hosts[..] else { unreachable!() };
    let service = "{image: busybox, command: sleep 600, stop_signal: KILL, deploy: {placement: {constraints: [node.role == worker]}}}";
    manager.write("compose.yaml", &format!("name: shop\nservices:\n  web: {service}\n"));
    manager.hoist(&["up", "-d"]).ok();

    // A daemon records soon after its start, which spares the test a minute.
    manager.restart_with(&[]);
    worker.restart_with(&[]);
    for (host, series) in [(&*worker, "service/shop/web"), (&*manager, &format!("node/{worker_id}/machine"))] {
        let path = format!("/hoist/v1/node/usage/history?series={series}");
        poll(Duration::from_mins(3), || api(host, &path)[0][1]["memory"].as_u64() > Some(0)).unwrap();
    }

    manager.hoist(&["compose", "scale", "web=0"]).ok();
    let page = sign_in(manager);
    for path in ["/services/shop_web?span=7d", "/projects/shop?span=7d"] {
        let parts = ["last 7 days", "class=\"line\" d=\"M", "class=\"mark release\""];
        assert!(wait_until(|| parts.iter().all(|part| observed(page(path)).contains(part))));
    }

    worker.kill_daemon();
    let node = || observed(page(&format!("/nodes/{worker_id}")));
    assert!(wait_until(|| node().contains("CPU, last hour: now unknown, peak")));
    assert!(page("/projects/shop").contains("What ran there is missing"));
}
