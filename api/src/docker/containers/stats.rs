//! `GET /containers/{id}/stats`.

use std::time::Duration;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::header,
    response::{IntoResponse, Response},
};
use hoist_engine::{ContainerStats, EngineError, ErrorKind};
use tokio::sync::Semaphore;

use crate::{ApiState, dto::stats as dto, error::ApiError, params::QueryParams, translate::time, version::ApiVersion};

/// The time between two measurements.
const STATS_INTERVAL: Duration = Duration::from_secs(1);
/// Limits concurrent measurements: clients request the statistics of all containers at once, even if there are a
/// thousand, and other requests must not wait for them.
static STATS_PERMITS: Semaphore = Semaphore::const_new(8);

async fn measure(state: &ApiState, id: &str) -> Result<Option<ContainerStats>, EngineError> {
    let _turn = STATS_PERMITS.acquire().await;
    state.engine.stats(id).await
}

pub async fn stats(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    params: QueryParams,
) -> Result<Response, ApiError> {
    let container = {
        let _turn = STATS_PERMITS.acquire().await;
        state.engine.inspect(&id).await?
    };
    let (id, name) = (container.id.to_string(), format!("/{}", container.name));
    let stream = params.flag_or("stream", true);
    if stream && params.flag("one-shot") {
        return Err(ApiError::bad_request("cannot have stream=true and one-shot=true"));
    }
    if !stream {
        let mut before = None;
        if !params.flag("one-shot") && container.state.status.is_up() {
            // Rates need two measurements.
            before = measure(&state, &id).await?;
            tokio::time::sleep(STATS_INTERVAL).await;
        }
        let now = measure(&state, &id).await?;
        let mut shown = show(&id, &name, now.as_ref(), before.as_ref(), version);
        shown.hoist_devices = devices(&state, &id);
        return Ok(Json(shown).into_response());
    }
    let body = async_stream::stream! {
        let mut before = None;
        let mut ticks = tokio::time::interval(STATS_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let now = match measure(&state, &id).await {
                Ok(now) => now,
                // The container was removed.
                Err(err) if err.kind() == ErrorKind::NotFound => return,
                Err(err) => {
                    tracing::warn!(container = id, "cannot collect the container's statistics: {}", err.message());
                    return;
                }
            };
            let mut shown = show(&id, &name, now.as_ref(), before.as_ref(), version);
            shown.hoist_devices = devices(&state, &id);
            let mut line = serde_json::to_vec(&shown).expect("numbers and strings can be serialised");
            line.push(b'\n');
            before = now;
            yield Ok::<_, std::convert::Infallible>(line);
        }
    };
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(body)).into_response())
}

/// Returns the measured activity of the container's devices, if there is any.
fn devices(state: &ApiState, id: &str) -> Vec<hoist_proto::spec::DeviceMetrics> {
    let devices = state.engine.devices();
    if devices.are_measured() { devices.metrics_of(id) } else { Vec::new() }
}

fn show(
    id: &str,
    name: &str,
    now: Option<&ContainerStats>,
    before: Option<&ContainerStats>,
    version: ApiVersion,
) -> dto::ContainerStatsResponse {
    let mut shown = dto::ContainerStatsResponse {
        id: id.to_owned(),
        name: name.to_owned(),
        os_type: (version >= ApiVersion(1, 52)).then(|| "linux".to_owned()),
        read: time::format_rfc3339(now.map(|stats| stats.read)),
        preread: time::format_rfc3339(before.map(|stats| stats.read)),
        precpu_stats: before.map(cpu).unwrap_or_default(),
        ..dto::ContainerStatsResponse::default()
    };
    let Some(stats) = now else { return shown };
    shown.cpu_stats = cpu(stats);
    let pids = &stats.cgroup.pids;
    shown.pids_stats = dto::ContainerPidsStats { current: Some(pids.current), limit: pids.limit };
    let memory = &stats.cgroup.memory;
    shown.memory_stats = dto::ContainerMemoryStats {
        usage: Some(memory.usage),
        max_usage: memory.max_usage,
        stats: memory.stat.clone(),
        failcnt: Some(memory.failures).filter(|count| *count > 0),
        // Without a limit, the machine's memory is the limit.
        limit: Some(memory.limit.map_or(stats.machine_memory, |limit| limit.min(stats.machine_memory))),
    };
    shown.blkio_stats = blkio(stats);
    shown.networks = stats
        .networks
        .iter()
        .map(|(name, net)| {
            let net = dto::ContainerNetworkStats {
                rx_bytes: net.rx_bytes,
                rx_packets: net.rx_packets,
                rx_errors: net.rx_errors,
                rx_dropped: net.rx_dropped,
                tx_bytes: net.tx_bytes,
                tx_packets: net.tx_packets,
                tx_errors: net.tx_errors,
                tx_dropped: net.tx_dropped,
            };
            (name.clone(), net)
        })
        .collect();
    shown
}

fn cpu(stats: &ContainerStats) -> dto::ContainerCpuStats {
    let cpu = &stats.cgroup.cpu;
    dto::ContainerCpuStats {
        cpu_usage: dto::CpuUsage {
            total_usage: cpu.usage,
            percpu_usage: cpu.per_cpu.clone(),
            usage_in_kernelmode: cpu.system,
            usage_in_usermode: cpu.user,
        },
        system_cpu_usage: Some(stats.system_cpu),
        online_cpus: Some(stats.online_cpus),
        throttling_data: dto::ThrottlingData {
            periods: cpu.periods,
            throttled_periods: cpu.throttled_periods,
            throttled_time: cpu.throttled,
        },
    }
}

fn blkio(stats: &ContainerStats) -> dto::ContainerBlkioStats {
    let devices = &stats.cgroup.blkio.devices;
    let entries = |read: fn(&hoist_runtime::cgroup::DeviceIo) -> u64,
                   write: fn(&hoist_runtime::cgroup::DeviceIo) -> u64| {
        devices
            .iter()
            .flat_map(|device| {
                let entry = |op: &str, value| dto::BlkioEntry {
                    major: device.major,
                    minor: device.minor,
                    op: op.to_owned(),
                    value,
                };
                [entry("read", read(device)), entry("write", write(device))]
            })
            .collect()
    };
    if devices.is_empty() {
        return dto::ContainerBlkioStats::default();
    }
    dto::ContainerBlkioStats {
        io_service_bytes_recursive: Some(entries(|device| device.read_bytes, |device| device.write_bytes)),
        io_serviced_recursive: Some(entries(|device| device.reads, |device| device.writes)),
        ..dto::ContainerBlkioStats::default()
    }
}
