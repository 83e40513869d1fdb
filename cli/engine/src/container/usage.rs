//! Calculates a container's resource usage from its counters.

use hoist_cli_base::format::ListRow;
use hoist_docker::dto::stats::{ContainerBlkioStats, ContainerMemoryStats, ContainerStatsResponse};
use hoist_proto::{spec::DeviceMetrics, unit};

/// Returns the CPU usage as a percentage of one CPU.
fn cpu(stats: &ContainerStatsResponse) -> f64 {
    let (now, before) = (&stats.cpu_stats, &stats.precpu_stats);
    let used = now.cpu_usage.total_usage.saturating_sub(before.cpu_usage.total_usage);
    let system = now.system_cpu_usage.unwrap_or(0).saturating_sub(before.system_cpu_usage.unwrap_or(0));
    if system == 0 {
        return 0.0;
    }
    used as f64 / system as f64 * f64::from(now.online_cpus.unwrap_or(0).max(1)) * 100.0
}

/// Returns the memory usage without reclaimable page cache: `total_inactive_file` in cgroup v1, `inactive_file` in v2.
fn memory(stats: &ContainerMemoryStats) -> u64 {
    let cache = ["total_inactive_file", "inactive_file"].iter().find_map(|key| stats.stats.get(*key).copied());
    let usage = stats.usage.unwrap_or(0);
    usage.checked_sub(cache.unwrap_or(0)).unwrap_or(usage)
}

/// Returns whether there are measurements of the container's devices.
pub fn has_devices(stats: &ContainerStatsResponse) -> bool {
    !stats.hoist_devices.is_empty()
}

/// Returns the mean utilisation of the devices, and their memory in use.
fn devices(devices: &[DeviceMetrics]) -> (String, String) {
    let known: Vec<u32> = devices.iter().filter_map(|one| one.utilisation).collect();
    let mean = (!known.is_empty()).then(|| f64::from(known.iter().sum::<u32>()) / known.len() as f64);
    let sum = |of: fn(&DeviceMetrics) -> Option<u64>| devices.iter().filter_map(of).sum::<u64>();
    let (used, all) = (sum(|one| one.memory_used), sum(|one| one.memory_total));
    let memory = match (used, all) {
        (0, 0) => "--".to_owned(),
        (used, 0) => unit::format_bytes_binary(used),
        (used, all) => format!("{} / {}", unit::format_bytes_binary(used), unit::format_bytes_binary(all)),
    };
    (mean.map_or("--".to_owned(), |mean| format!("{mean:.2}%")), memory)
}

/// Returns the bytes read from block devices, and those written to them.
fn blocks(stats: &ContainerBlkioStats) -> (u64, u64) {
    let sum = |op: &str| {
        let entries = stats.io_service_bytes_recursive.iter().flatten();
        entries.filter(|entry| entry.op.eq_ignore_ascii_case(op)).map(|entry| entry.value).sum()
    };
    (sum("read"), sum("write"))
}

/// Returns a container's usage for templates; `asked` is the name that was typed.
pub fn row(asked: &str, stats: &ContainerStatsResponse, short: impl Fn(&str) -> String) -> ListRow {
    let (rx, tx) =
        stats.networks.values().fold((0, 0), |(rx, tx), interface| (rx + interface.rx_bytes, tx + interface.tx_bytes));
    let (read, written) = blocks(&stats.blkio_stats);
    let (memory, limit) = (memory(&stats.memory_stats), stats.memory_stats.limit.unwrap_or(0));
    let share = if limit > 0 { memory as f64 / limit as f64 * 100.0 } else { 0.0 };
    let (gpu, gpu_memory) = if has_devices(stats) { devices(&stats.hoist_devices) } else { Default::default() };
    ListRow::new()
        .set("GPUPerc", gpu)
        .set("GPUMem", gpu_memory)
        .set("BlockIO", format!("{} / {}", unit::format_bytes_short(read), unit::format_bytes_short(written)))
        .set("CPUPerc", format!("{:.2}%", cpu(stats)))
        .set("Container", asked)
        .set("ID", short(&stats.id))
        .set("MemPerc", format!("{share:.2}%"))
        .set("MemUsage", format!("{} / {}", unit::format_bytes_binary(memory), unit::format_bytes_binary(limit)))
        .set("Name", stats.name.trim_start_matches('/'))
        .set("NetIO", format!("{} / {}", unit::format_bytes_short(rx), unit::format_bytes_short(tx)))
        .set("PIDs", stats.pids_stats.current.unwrap_or(0).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_percentages_are_computed_from_counters() {
        let stats: ContainerStatsResponse = serde_json::from_value(serde_json::json!({
            "id": "0123456789abcdef", "name": "/web",
            "cpu_stats": {"cpu_usage": {"total_usage": 300}, "system_cpu_usage": 2000, "online_cpus": 2},
            "precpu_stats": {"cpu_usage": {"total_usage": 100}, "system_cpu_usage": 1000},
            "memory_stats": {"usage": 3145728, "limit": 104857600, "stats": {"inactive_file": 1048576}},
            "networks": {"eth0": {"rx_bytes": 1000, "tx_bytes": 2000}},
            "blkio_stats": {"io_service_bytes_recursive": [{"op": "Read", "value": 5000}, {"op": "write", "value": 0}]},
            "pids_stats": {"current": 3}
        }))
        .unwrap();
        let list = hoist_cli_base::format::ListLayout { headings: &[], columns: "", quiet: "", may_drop: &[] };
        let format = "{{.Name}} {{.CPUPerc}} {{.MemUsage}} {{.MemPerc}} {{.NetIO}} {{.BlockIO}} {{.PIDs}}";
        assert_eq!(
            list.render(Some(format), false, None, vec![row("web", &stats, str::to_owned)]).unwrap(),
            "web 40.00% 2MiB / 100MiB 2.00% 1kB / 2kB 5kB / 0B 3\n"
        );
    }
}
