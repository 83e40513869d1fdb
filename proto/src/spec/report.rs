//! What a job's containers have used, measured when they end.

use serde::{Deserialize, Serialize};

use super::DeviceUsageTotals;

/// The resources that one run of a container has used, or several of them together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunReport {
    /// The most memory in use at once, in bytes, including cached files; of several containers, that of the largest.
    /// `None` if the kernel does not record it.
    pub peak_memory: Option<u64>,
    /// CPU time in user mode and in the kernel.
    pub user_millis: u64,
    pub system_millis: u64,
    /// The kernel has killed a process for lack of memory.
    pub out_of_memory: bool,
    /// The signal that killed the first process.
    pub signal: Option<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceReport>,
}

/// The use of one device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceReport {
    pub kind: String,
    pub name: String,
    /// The device's node; only set in the report of a job.
    pub node: String,
    pub used: DeviceUsageTotals,
    /// The most memory in use in any measurement, in bytes, and the device's total.
    pub peak_memory: Option<u64>,
    pub memory: Option<u64>,
}

impl RunReport {
    /// Adds the report of another container.
    pub fn add(&mut self, other: Self) {
        self.peak_memory = self.peak_memory.max(other.peak_memory);
        self.user_millis += other.user_millis;
        self.system_millis += other.system_millis;
        self.out_of_memory |= other.out_of_memory;
        self.signal = self.signal.or(other.signal);
        self.devices.extend(other.devices);
    }

    pub fn cpu_millis(&self) -> u64 {
        self.user_millis + self.system_millis
    }
}
