//! `GET /hoist/v1/node/usage`: what a node and its containers use, which the dashboard samples.

use std::collections::BTreeMap;

use axum::{Json, extract::State as With};
use hoist_engine::{ContainerListOptions, ContainerStats};
use hoist_toolbox::blocking;
use serde::{Deserialize, Serialize};

use crate::ApiState;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeUsage {
    pub machine: Option<UsageCounters>,
    /// The running containers, by id.
    pub containers: BTreeMap<String, UsageCounters>,
    /// From 0 to 1, by `KIND=NAME`.
    pub gpu_utilisation: BTreeMap<String, f32>,
    /// The free and the total bytes of the data root's file system.
    pub disk: Option<(u64, u64)>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct UsageCounters {
    /// Nanoseconds since the start.
    pub cpu: u64,
    /// Bytes in both directions since the start.
    pub network: u64,
    /// Bytes in use.
    pub memory: u64,
}

pub async fn usage(With(state): With<ApiState>) -> Json<NodeUsage> {
    Json(own_usage(&state).await)
}

pub async fn own_usage(state: &ApiState) -> NodeUsage {
    let (engine, mut containers) = (&state.engine, BTreeMap::new());
    for id in engine.summaries(ContainerListOptions::default(), |container| container.id.to_string()).await {
        // The container may have exited in the meantime.
        if let Ok(Some(stats)) = engine.stats(&id).await {
            let network = stats.networks.values().map(|one| one.rx_bytes + one.tx_bytes).sum();
            containers.insert(id, UsageCounters { cpu: stats.cgroup.cpu.usage, network, memory: memory(&stats) });
        }
    }
    let (devices, root) = (engine.devices().clone(), state.facts().data_root.clone());
    let (machine, gpus, disk) = blocking(move || (machine(), devices.measurements(), rustix::fs::statvfs(&root))).await;
    let gpus = gpus
        .iter()
        .map(|gpu| (format!("{}={}", gpu.kind, gpu.name), gpu.figures.utilisation.unwrap_or(0) as f32 / 100.0));
    let disk = disk.ok().map(|disk| (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize));
    NodeUsage { machine, containers, gpu_utilisation: gpus.collect(), disk }
}

/// Returns a container's memory usage, without reclaimable page cache.
fn memory(stats: &ContainerStats) -> u64 {
    let memory = &stats.cgroup.memory;
    let cache = memory.stat.get("inactive_file").or_else(|| memory.stat.get("total_inactive_file"));
    memory.usage.saturating_sub(cache.copied().unwrap_or(0))
}

fn machine() -> Option<UsageCounters> {
    let read = |path: &str| fs_err::read_to_string(path).ok();
    let (cpu, network) = (busy(&read("/proc/stat")?)?, traffic(&read("/proc/net/dev")?, is_physical));
    let (total, free) = machine_memory(&read("/proc/meminfo")?);
    Some(UsageCounters { cpu, network, memory: total.saturating_sub(free) })
}

/// Returns the total busy time of all CPUs, in nanoseconds.
fn busy(stat: &str) -> Option<u64> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let ticks: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    // user, nice, system, idle, iowait, irq, softirq; the kernel counts in hundredths of a second.
    let idle = ticks.get(3)? + ticks.get(4)?;
    Some((ticks.iter().take(7).sum::<u64>() - idle) * 10_000_000)
}

/// Returns the machine's total and available memory, in bytes.
fn machine_memory(meminfo: &str) -> (u64, u64) {
    let field = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        line.split_whitespace().next().and_then(|word| word.parse::<u64>().ok()).unwrap_or(0) * 1024
    };
    (field("MemTotal:"), field("MemAvailable:"))
}

/// Returns whether an interface is physical. Traffic that passes a bridge would be counted twice.
fn is_physical(interface: &str) -> bool {
    std::path::Path::new("/sys/class/net").join(interface).join("device").exists()
}

fn traffic(dev: &str, counts: impl Fn(&str) -> bool) -> u64 {
    let interfaces = dev.lines().filter_map(|line| line.split_once(':'));
    let counted = interfaces.filter(|(name, _)| counts(name.trim()));
    let bytes = counted.map(|(_, numbers)| {
        let numbers: Vec<u64> = numbers.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        numbers.first().unwrap_or(&0) + numbers.get(8).unwrap_or(&0)
    });
    bytes.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        assert_eq!(busy("cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 1 1 1\n"), Some(190_000_000));
        assert_eq!(machine_memory("MemTotal: 10 kB\nMemFree: 1 kB\nMemAvailable: 4 kB\n"), (10240, 4096));
        let dev = "Inter-| Receive\n face |bytes\n    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n  eth0: 10 2 0 1 0 0 0 0 30 4 0 0 0 0 0 0\n";
        assert_eq!(traffic(dev, |name| name == "eth0"), 40);
    }
}
