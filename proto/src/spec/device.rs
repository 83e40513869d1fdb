//! Devices of a node, and their assignment to containers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A class of devices that are interchangeable, except for their attributes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceKind {
    /// `vendor.com/class`, or a plain word for a counter.
    pub name: String,
    pub source: DeviceSource,
    /// Capabilities that requests can name, such as `gpu`.
    pub capabilities: Vec<String>,
    /// Names that stand for several devices, such as `all`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub groups: BTreeSet<String>,
    /// Whether any container can use these devices at any time; their use is not counted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub open: bool,
    /// Whether containers that request no share use these devices concurrently, as with Docker. Jobs always get their
    /// devices exclusively.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub common: bool,
    /// The devices, sorted by index.
    pub devices: Vec<NodeDevice>,
}

/// The source of the information about a device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DeviceSource {
    /// The NVIDIA driver's own library.
    Nvidia,
    /// The kernel's sysfs.
    Sysfs,
    /// A CDI specification.
    Cdi,
    /// The node's settings.
    #[default]
    Declared,
}

/// One device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDevice {
    /// The unique name under which the device is counted: a UUID if it has one.
    pub name: String,
    /// Other names by which the device can be requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// The device's index on its machine.
    pub index: u32,
    pub facts: DeviceAttributes,
    /// Number of shares that the device can be split into; 1 means exclusive use only.
    pub shares: u32,
    /// Why the device is out of service, if it is: it is not assigned then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set_aside: Option<String>,
    /// The device is out of service because it is faulty: tasks that use it have to move.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub faulty: bool,
    /// Use by containers that are not tasks of the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<LocalDeviceClaim>,
}

/// The use of a device by a container that is not a task of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalDeviceClaim {
    /// The container's name.
    pub holder: String,
    /// The container's project, if it has one. Older agents do not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Number of shares; `None` is the whole device, and 0 is concurrent use with others ([`DeviceKind::common`]).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parts: Option<u32>,
}

/// Attributes of a device; unknown ones are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceAttributes {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub model: String,
    /// The device's memory, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
    /// The PCI address, such as `0000:65:00.0`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pci: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub driver_version: String,
    /// The compute capability, such as `8.0`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub compute: String,
    /// The MIG profile of a part of a GPU, such as `1g.5gb`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mig_profile: String,
    /// The GPU that this device is a part of.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub parent: String,
    /// Assigned only to requests that name its driver or kind. This is set for the CPU's integrated graphics.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub by_name_only: bool,
    /// Whether the machine has no other GPU than integrated graphics, not even one whose driver is missing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_graphics: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub numa: Option<u32>,
    /// Proximity to other devices of the kind, by their names; greater is nearer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, u32>,
}

/// A device, or a part of it, that is assigned to a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AssignedDevice {
    pub kind: String,
    pub name: String,
    /// Number of shares; `None` is the whole device, and 0 is concurrent use with others ([`DeviceKind::common`]).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parts: Option<u32>,
    /// Total number of the device's shares.
    pub of: u32,
    /// The group name by which the device was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Index of the request that this device satisfies, from 0.
    pub request: u32,
}

/// Current measurements of a device; those that are not available are left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceMetrics {
    /// Percentage of the last sampling period in which the device was busy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub utilisation: Option<u32>,
    /// Used memory, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_used: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_total: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub power_milliwatts: Option<u64>,
    /// The temperature, in degrees Celsius.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub temperature: Option<i32>,
    /// The clock speed, in MHz.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock: Option<u32>,
    /// The memory clock speed, in MHz.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_clock: Option<u32>,
    /// Energy used since some point in the past.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub energy_millijoules: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub processes: Vec<DeviceProcess>,
}

/// A process that uses a device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceProcess {
    /// The process ID on the host, not in a container.
    #[serde(rename = "PID")]
    pub pid: u32,
    /// Bytes of the device's memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
}

/// Use of assigned devices, since they were assigned or since the node's daemon started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceUsageTotals {
    /// Measured device time; a share of a device counts as that fraction.
    pub measured_millis: u64,
    /// The part of the measured time in which the devices were busy.
    pub busy_millis: u64,
    pub energy_millijoules: u64,
}

impl DeviceUsageTotals {
    /// Returns the percentage of the measured time in which the devices were idle.
    pub fn idle_percent(&self) -> Option<f64> {
        let idle = self.measured_millis.saturating_sub(self.busy_millis);
        (self.measured_millis > 0).then(|| idle as f64 * 100.0 / self.measured_millis as f64)
    }

    /// Adds the values of `other`.
    pub fn add(&mut self, other: &Self) {
        self.measured_millis += other.measured_millis;
        self.busy_millis += other.busy_millis;
        self.energy_millijoules += other.energy_millijoules;
    }

    /// Returns the use since `earlier`, or all of it if the counters have restarted in between.
    pub fn since(&self, earlier: &Self) -> Self {
        if self.measured_millis < earlier.measured_millis {
            return *self;
        }
        Self {
            measured_millis: self.measured_millis - earlier.measured_millis,
            busy_millis: self.busy_millis.saturating_sub(earlier.busy_millis),
            energy_millijoules: self.energy_millijoules.saturating_sub(earlier.energy_millijoules),
        }
    }
}

impl NodeDevice {
    /// Returns whether this is the device's name or one of its aliases.
    pub fn is(&self, name: &str) -> bool {
        self.name == name || self.aliases.iter().any(|alias| alias == name)
    }

    /// Returns the device's shortest name, to show to users.
    pub fn short(&self) -> &str {
        let names = self.aliases.iter().map(String::as_str).chain([self.name.as_str()]);
        names.min_by_key(|name| name.len()).unwrap_or(&self.name)
    }
}
