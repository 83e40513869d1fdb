//! Metrics in Prometheus' text format, under Docker's names where it has them.

mod all_nodes;
mod backups;
mod containers;
mod devices;
mod health;
mod routes;
mod swarm;

use std::{
    fmt::{Display, Write},
    time::Duration,
};

use axum::{extract::State, http::HeaderMap};
use hoist_engine::{ContainerAction, Histogram};
use tokio::sync::Semaphore;

use super::{ApiState, error::ApiError, params::QueryParams, usage::disk_space};

/// How long a scrape waits for other nodes, unless Prometheus has less time.
const MAX_NODE_TIMEOUT: Duration = Duration::from_secs(4);

/// Scrapes need no login, so only a few at a time may keep the cluster busy.
static SCRAPES: Semaphore = Semaphore::const_new(4);

/// Answers `GET /metrics`.
///
/// # Errors
/// Fails if the containers or images cannot be listed, and if a node other than a manager is asked for all nodes.
#[hoist_toolbox::boxed]
pub async fn scrape(state: &ApiState, params: &QueryParams, headers: &HeaderMap) -> Result<String, ApiError> {
    let _turn = SCRAPES.acquire().await;
    let timeout = scrape_timeout(headers).map_or(MAX_NODE_TIMEOUT, |whole| MAX_NODE_TIMEOUT.min(whole / 2));

    match params.text("nodes") {
        None => with_cluster(state, timeout).await,
        Some("all") => all_nodes::text(state, timeout).await,
        Some(other) => Err(ApiError::bad_request(format!("invalid nodes {other:?}: expected all"))),
    }
}

fn scrape_timeout(headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get("x-prometheus-scrape-timeout-seconds")?.to_str().ok()?;
    Duration::try_from_secs_f64(seconds.parse().ok()?).ok()
}

/// `GET /hoist/v1/node/metrics`: this node's part of `nodes=all`. The cluster's objects are counted only by the manager
/// that asks, so that sums are right.
pub(crate) async fn for_manager(State(state): State<ApiState>) -> Result<String, ApiError> {
    Ok(of_node(&state).await?.0)
}

/// Returns the metrics of this node, and what it knows of the cluster.
async fn with_cluster(state: &ApiState, timeout: Duration) -> Result<String, ApiError> {
    let (node, cluster) = tokio::join!(of_node(state), health::of_cluster(state, timeout));
    Ok(node?.0 + &cluster.0)
}

async fn of_node(state: &ApiState) -> Result<MetricsWriter, ApiError> {
    let counts = state.engine.container_counts();
    let images = state.engine.images().list(&hoist_image::ImageListFilter::default()).await?;
    let networks = state.engine.networks().list().await.len();
    let cache = state.builds.door.cache().await?;
    let facts = state.facts();
    let host = super::docker::info::HostSummary::read();
    let (events, subscribers) = state.engine.events().counts();
    let metrics = state.engine.metrics();
    let (checks, failed) = metrics.health_checks();

    let mut page = MetricsWriter(String::new());
    page.family(
        "engine_daemon_container_actions_seconds",
        "histogram",
        "The number of seconds it takes to process each container action",
    );
    for action in ContainerAction::ALL {
        page.histogram("engine_daemon_container_actions_seconds", action.name(), metrics.action(action));
    }
    page.family("engine_daemon_container_states_containers", "gauge", "The count of containers in various states");
    for (name, count) in [("paused", counts.paused), ("running", counts.running), ("stopped", counts.stopped)] {
        page.labelled("engine_daemon_container_states_containers", &[("state", name)], count);
    }
    page.one(
        "engine_daemon_engine_cpus_cpus",
        "gauge",
        "The number of cpus that the host system of the engine has",
        std::thread::available_parallelism().map_or(1, usize::from),
    );
    page.family(
        "engine_daemon_engine_info",
        "gauge",
        "The information related to the engine and the OS it is running on",
    );
    let labels = [
        ("architecture", std::env::consts::ARCH),
        ("daemon_id", &facts.id),
        ("graphdriver", "overlay2"),
        ("kernel", &super::docker::ping::kernel()),
        ("os", &host.operating_system),
        ("os_type", "linux"),
        ("os_version", &host.os_version),
        ("version", env!("CARGO_PKG_VERSION")),
    ];
    page.labelled("engine_daemon_engine_info", &labels, 1);
    page.one(
        "engine_daemon_engine_memory_bytes",
        "gauge",
        "The number of bytes of memory that the host system of the engine has",
        host.memory,
    );
    page.one(
        "engine_daemon_events_subscribers_total",
        "gauge",
        "The number of current subscribers to events",
        subscribers,
    );
    page.one("engine_daemon_events_total", "counter", "The number of events logged", events);
    page.one("engine_daemon_health_checks_total", "counter", "The total number of health checks", checks);
    page.one("engine_daemon_health_checks_failed_total", "counter", "The total number of failed health checks", failed);
    page.one("hoist_images", "gauge", "The number of images", images.len());
    page.one("hoist_networks", "gauge", "The number of networks on this machine", networks);
    page.one("hoist_build_cache_entries", "gauge", "The number of entries in the build cache", cache.len());
    page.one(
        "hoist_build_cache_bytes",
        "gauge",
        "The size of the build cache in bytes, excluding data shared with images",
        cache.iter().filter(|entry| !entry.shared).map(|entry| entry.size).sum::<u64>(),
    );
    let panics = hoist_toolbox::loop_failures().values().map(|failure| u64::from(failure.count)).sum::<u64>();
    page.one("hoist_loop_failures_total", "counter", "How often a background loop had to be restarted", panics);

    if let Some((free, total)) = disk_space(&facts.data_root) {
        page.one("hoist_disk_free_bytes", "gauge", "The available space on the data root's file system", free);
        page.one("hoist_disk_size_bytes", "gauge", "The size of the data root's file system", total);
    }

    containers::write(&mut page, &state.engine.usage().await);
    devices::write(&mut page, state).await?;
    routes::write(&mut page, state);
    swarm::write(&mut page, state);
    process(&mut page);
    Ok(page)
}

/// The number of ticks per second in which the kernel reports CPU times (`USER_HZ`).
const CPU_TICKS_PER_SECOND: f64 = 100.0;

/// Writes the metrics of the daemon's own process, under the names that Prometheus' client libraries use.
fn process(page: &mut MetricsWriter) {
    let read = |path: &str| fs_err::read_to_string(path).unwrap_or_default();
    // See proc_pid_stat(5): the field after the command's closing parenthesis is the third one.
    let stat = read("/proc/self/stat");
    let fields: Vec<u64> = stat
        .rsplit_once(')')
        .map(|(_, rest)| rest.split_whitespace().map(|field| field.parse().unwrap_or(0)).collect())
        .unwrap_or_default();
    let field = |number: usize| fields.get(number - 3).copied().unwrap_or(0);
    let status = read("/proc/self/status");
    let bytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.and_then(|text| text.trim().strip_suffix(" kB")?.parse().ok()).unwrap_or(0_u64) * 1024
    };
    let boot: f64 =
        read("/proc/stat").lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse().ok()).unwrap_or(0.0);
    page.one(
        "process_cpu_seconds_total",
        "counter",
        "Total user and system CPU time spent in seconds",
        (field(14) + field(15)) as f64 / CPU_TICKS_PER_SECOND,
    );
    page.one(
        "process_open_fds",
        "gauge",
        "Number of open file descriptors",
        fs_err::read_dir("/proc/self/fd").map_or(0, Iterator::count),
    );
    page.one("process_resident_memory_bytes", "gauge", "Resident memory size in bytes", bytes("VmRSS"));
    page.one(
        "process_start_time_seconds",
        "gauge",
        "Start time of the process since unix epoch in seconds",
        boot + field(22) as f64 / CPU_TICKS_PER_SECOND,
    );
    page.one("process_threads", "gauge", "Number of threads", field(20));
    page.one("process_virtual_memory_bytes", "gauge", "Virtual memory size in bytes", bytes("VmSize"));
}

/// Formats labels without their braces.
fn label_list(labels: &[(&str, &str)]) -> String {
    let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let labels: Vec<String> = labels.iter().map(|(key, value)| format!("{key}=\"{}\"", quoted(value))).collect();
    labels.join(",")
}

/// The response text while it is being written.
struct MetricsWriter(String);

impl MetricsWriter {
    fn family(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a string cannot fail.
        let _ = write!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
    }

    fn one(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.family(name, kind, help);
        self.labelled(name, &[], value);
    }

    fn labelled(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.sample(name, &label_list(labels), value);
    }

    /// Takes labels from [`label_list`], for those that many samples share.
    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        let _ = match labels.is_empty() {
            true => writeln!(self.0, "{name} {value}"),
            false => writeln!(self.0, "{name}{{{labels}}} {value}"),
        };
    }

    fn histogram(&mut self, name: &str, action: &str, durations: &Histogram) {
        let (bucket, action) = (format!("{name}_bucket"), ("action", action));
        for (bound, count) in durations.cumulative() {
            self.labelled(&bucket, &[action, ("le", &bound.to_string())], count);
        }
        self.labelled(&bucket, &[action, ("le", "+Inf")], durations.count());
        self.labelled(&format!("{name}_sum"), &[action], durations.sum());
        self.labelled(&format!("{name}_count"), &[action], durations.count());
    }
}

#[cfg(test)]
mod tests {
    use hoist_engine::BUCKET_BOUNDS;

    use super::*;

    #[test]
    fn metrics_use_prometheus_text_format() {
        let mut page = MetricsWriter(String::new());
        page.one("a_total", "counter", "what", 3);
        page.family("b", "gauge", "more");
        page.labelled("b", &[("x", "say \"hi\"\n"), ("y", "\\")], 1.5);
        page.histogram("c", "start", &Histogram::default());
        let lines: Vec<&str> = page.0.lines().collect();
        assert_eq!(
            lines[..5],
            ["# HELP a_total what", "# TYPE a_total counter", "a_total 3", "# HELP b more", "# TYPE b gauge",]
        );
        assert_eq!(lines[5], r#"b{x="say \"hi\"\n",y="\\"} 1.5"#);
        assert_eq!(lines[6], r#"c_bucket{action="start",le="0.005"} 0"#);
        assert_eq!(lines.len(), 6 + BUCKET_BOUNDS.len() + 3);
    }
}
