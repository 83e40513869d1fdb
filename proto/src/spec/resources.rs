//! Limits, reservations and devices.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A container's limits and reservations.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// Billionths of a CPU.
    pub nano_cpus: Option<u64>,
    pub cpu_shares: Option<u64>,
    pub cpu_period: Option<u64>,
    pub cpu_quota: Option<i64>,
    pub cpu_rt_runtime: Option<i64>,
    pub cpu_rt_period: Option<u64>,
    pub cpuset_cpus: Option<String>,
    pub cpuset_mems: Option<String>,
    /// The memory limit, in bytes.
    pub memory: Option<u64>,
    /// The soft memory limit, in bytes.
    pub memory_reservation: Option<u64>,
    /// The limit of memory plus swap, in bytes; -1 is unlimited.
    pub memory_swap: Option<i64>,
    /// The swappiness, from 0 to 100.
    pub memory_swappiness: Option<u64>,
    /// The maximum number of processes; -1 is unlimited.
    pub pids: Option<i64>,
    /// The relative block I/O weight, from 10 to 1000.
    pub blkio_weight: Option<u16>,
    pub blkio_weight_device: Vec<(String, u16)>,
    /// Read rate limits, as `(device path, bytes per second)`.
    pub device_read_bps: Vec<(String, u64)>,
    pub device_write_bps: Vec<(String, u64)>,
    pub device_read_iops: Vec<(String, u64)>,
    pub device_write_iops: Vec<(String, u64)>,
    pub cgroup_parent: Option<String>,
    pub devices: Vec<DeviceMapping>,
    /// Device cgroup rules, such as `c 1:3 rwm`.
    pub device_cgroup_rules: Vec<String>,
    /// Devices to be chosen for the container: GPUs, CDI names, generic resources.
    pub device_requests: Vec<DeviceRequest>,
    /// Reserved by the scheduler: CPU in billionths, and memory in bytes.
    pub reserved_nano_cpus: Option<u64>,
    pub reserved_memory: Option<u64>,
    /// Generic resources reserved on the node, by kind: `--generic-resource gpu=2`.
    pub reserved_generic: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceMapping {
    pub host: String,
    pub container: String,
    /// Any of `r`, `w` and `m`; empty means all three.
    pub permissions: String,
}

impl Resources {
    /// Returns everything that is requested of a node's devices: the device requests, then the generic resources, with
    /// each kind as a capability.
    pub fn all_requests(&self) -> Vec<DeviceRequest> {
        let generic =
            self.reserved_generic.iter().filter(|(_, count)| **count > 0).map(|(kind, count)| DeviceRequest {
                count: Some(i64::try_from(*count).unwrap_or(i64::MAX)),
                capabilities: vec![vec![kind.clone()]],
                ..DeviceRequest::default()
            });
        self.device_requests.iter().cloned().chain(generic).collect()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceRequest {
    pub driver: Option<String>,
    /// The number of devices; -1 means all.
    pub count: Option<i64>,
    pub device_ids: Vec<String>,
    /// A device has to have all capabilities of any one inner list.
    pub capabilities: Vec<Vec<String>>,
    pub options: BTreeMap<String, String>,
}

impl DeviceRequest {
    /// Describes the request for messages: `gpu`, `gpu with memory=40g, model=a100`, `gpu (0, 2)`.
    pub fn describe(&self) -> String {
        let kind = self.capabilities.iter().flatten().next().or(self.driver.as_ref());
        let mut text = kind.map_or("device", String::as_str).to_owned();
        if !self.device_ids.is_empty() {
            text.push_str(&format!(" ({})", self.device_ids.join(", ")));
        }
        if !self.options.is_empty() {
            let options: Vec<String> = self.options.iter().map(|(key, value)| format!("{key}={value}")).collect();
            text.push_str(&format!(" with {}", options.join(", ")));
        }
        text
    }
}
