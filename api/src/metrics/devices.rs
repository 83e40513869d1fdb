//! Metrics of devices that are measured, and of the containers that use them.

use std::collections::BTreeSet;

use hoist_proto::spec::{DeviceMetrics, DeviceUsageTotals};
use hoist_toolbox::blocking;

use super::MetricsWriter;
use crate::{ApiState, error::ApiError};

/// A metric's name, type and help, and its value in Prometheus' base units.
type DeviceMetric = (&'static str, &'static str, &'static str, fn(&DeviceMetrics) -> Option<f64>);

/// The name, help and value of a metric for a container's use of its devices.
type ContainerDeviceMetric = (&'static str, &'static str, fn(&DeviceUsageTotals) -> f64);

const DEVICE_METRICS: &[DeviceMetric] = &[
    (
        "hoist_device_utilization_ratio",
        "gauge",
        "The fraction of the last sampling period in which the device was busy",
        |one| one.utilisation.map(|percent| f64::from(percent) / 100.0),
    ),
    ("hoist_device_memory_used_bytes", "gauge", "The used memory of the device", |one| {
        one.memory_used.map(|bytes| bytes as f64)
    }),
    ("hoist_device_memory_total_bytes", "gauge", "The total memory of the device", |one| {
        one.memory_total.map(|bytes| bytes as f64)
    }),
    ("hoist_device_power_watts", "gauge", "The power draw of the device", |one| {
        one.power_milliwatts.map(|milli| milli as f64 / 1e3)
    }),
    ("hoist_device_temperature_celsius", "gauge", "The temperature of the device", |one| {
        one.temperature.map(f64::from)
    }),
    ("hoist_device_clock_hertz", "gauge", "The clock rate of the device's processors", |one| {
        one.clock.map(|mega| f64::from(mega) * 1e6)
    }),
    ("hoist_device_memory_clock_hertz", "gauge", "The clock rate of the device's memory", |one| {
        one.memory_clock.map(|mega| f64::from(mega) * 1e6)
    }),
    ("hoist_device_energy_joules_total", "counter", "The energy consumed by the device", |one| {
        one.energy_millijoules.map(|milli| milli as f64 / 1e3)
    }),
    ("hoist_device_processes", "gauge", "The number of processes that use the device", |one| {
        Some(one.processes.len() as f64)
    }),
];

/// Writes the metrics of devices; writes nothing if there are none.
pub(super) async fn write(page: &mut MetricsWriter, state: &ApiState) -> Result<(), ApiError> {
    let devices = state.engine.devices().clone();
    let (measured, inventory) = blocking(move || (devices.measurements(), devices.inventory())).await;
    if inventory.kinds.iter().all(|kind| kind.devices.is_empty()) {
        return Ok(());
    }
    for (name, kind, help, value) in DEVICE_METRICS {
        let known: Vec<_> = measured.iter().filter_map(|one| Some((one, value(&one.figures)?))).collect();
        if known.is_empty() {
            continue;
        }
        page.family(name, kind, help);
        for (one, value) in known {
            page.labelled(name, &[("kind", &one.kind), ("device", &one.name)], value);
        }
    }
    page.family("hoist_device_set_aside", "gauge", "Whether the device is set aside, so that no container gets it");
    for kind in &inventory.kinds {
        for device in &kind.devices {
            let faulty = if device.faulty { "true" } else { "false" };
            let labels = [("kind", kind.name.as_str()), ("device", &device.name), ("faulty", faulty)];
            page.labelled("hoist_device_set_aside", &labels, u8::from(device.set_aside.is_some()));
        }
    }
    holders(page, state, &inventory).await;
    Ok(())
}

/// Writes the metrics of containers, labelled with their service, job and user if they have one.
async fn holders(page: &mut MetricsWriter, state: &ApiState, inventory: &hoist_device::DeviceInventory) {
    let devices = state.engine.devices();
    let mut holders = BTreeSet::new();
    for kind in &inventory.kinds {
        for device in &kind.devices {
            holders.extend(devices.holds(&kind.name, &device.name).into_iter().map(|hold| hold.holder));
        }
    }
    let mut known = Vec::new();
    for holder in holders {
        let used = devices.usage_of(&holder);
        let Ok(container) = state.engine.inspect(&holder).await else { continue };
        if used.measured_millis > 0 || used.energy_millijoules > 0 {
            known.push((container, used));
        }
    }
    if known.is_empty() {
        return;
    }
    let figures: [ContainerDeviceMetric; 3] = [
        (
            "hoist_container_device_seconds_total",
            "The total time for which the container's device usage was measured",
            |used| used.measured_millis as f64 / 1e3,
        ),
        (
            "hoist_container_device_busy_seconds_total",
            "The total time for which the container's devices were busy",
            |used| used.busy_millis as f64 / 1e3,
        ),
        (
            "hoist_container_device_energy_joules_total",
            "The energy that devices have consumed for the container",
            |used| used.energy_millijoules as f64 / 1e3,
        ),
    ];
    for (name, help, value) in figures {
        page.family(name, "counter", help);
        for (container, used) in &known {
            let label = |name: &str| container.effective.labels.get(name).map(String::as_str).unwrap_or_default();
            let labels = [
                ("container", container.name.as_str()),
                ("service", label("com.docker.swarm.service.name")),
                ("job", label(hoist_proto::label::JOB_NUMBER)),
                ("user", label(hoist_proto::label::JOB_USER)),
            ];
            page.labelled(name, &labels, value(used));
        }
    }
}
