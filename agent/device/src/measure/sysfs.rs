//! Measures AMD's and Intel's GPUs through sysfs.

use std::path::Path;

use hoist_proto::spec::DeviceMetrics;

fn number(path: &Path) -> Option<u64> {
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Returns the measurements of the device at a PCI address, without those that its driver does not report.
pub(super) fn read_metrics(sys: &Path, pci: &str) -> Option<DeviceMetrics> {
    if pci.is_empty() {
        return None;
    }
    let device = sys.join("bus/pci/devices").join(pci);
    let monitor =
        std::fs::read_dir(device.join("hwmon")).ok().and_then(|mut all| all.next()?.ok()).map(|one| one.path());
    let monitored = |name: &str| monitor.as_ref().and_then(|monitor| number(&monitor.join(name)));
    let small = |number: u64| u32::try_from(number).ok();
    let found = DeviceMetrics {
        utilisation: number(&device.join("gpu_busy_percent")).and_then(small),
        memory_used: number(&device.join("mem_info_vram_used")),
        memory_total: number(&device.join("mem_info_vram_total")),
        // hwmon reports microwatts, thousandths of a degree, hertz and microjoules.
        power_milliwatts: monitored("power1_average").or_else(|| monitored("power1_input")).map(|value| value / 1000),
        temperature: monitored("temp1_input").and_then(|value| i32::try_from(value / 1000).ok()),
        clock: monitored("freq1_input").and_then(|value| small(value / 1_000_000)),
        memory_clock: monitored("freq2_input").and_then(|value| small(value / 1_000_000)),
        energy_millijoules: monitored("energy1_input").map(|value| value / 1000),
        processes: Vec::new(),
    };
    (found != DeviceMetrics::default()).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_read_from_sysfs() {
        let dir = tempfile::tempdir().unwrap();
        let device = dir.path().join("bus/pci/devices/0000:03:00.0");
        let monitor = device.join("hwmon/hwmon3");
        std::fs::create_dir_all(&monitor).unwrap();
        assert_eq!(read_metrics(dir.path(), "0000:03:00.0"), None);
        for (name, value) in [("gpu_busy_percent", "45"), ("mem_info_vram_used", "1024")] {
            std::fs::write(device.join(name), format!("{value}\n")).unwrap();
        }
        for (name, value) in [("power1_average", "120000000"), ("temp1_input", "61000"), ("freq1_input", "2100000000")]
        {
            std::fs::write(monitor.join(name), format!("{value}\n")).unwrap();
        }
        let found = read_metrics(dir.path(), "0000:03:00.0").unwrap();
        assert_eq!((found.utilisation, found.memory_used), (Some(45), Some(1024)));
        assert_eq!((found.power_milliwatts, found.temperature, found.clock), (Some(120_000), Some(61), Some(2100)));
    }
}
