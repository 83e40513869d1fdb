//! Devices, which exist only in Hoist's own API.

use std::collections::BTreeMap;

use hoist_proto::spec::{DeviceMetrics, DeviceSource, DeviceUsageTotals};
use serde::{Deserialize, Serialize};

/// The response to `GET /hoist/v1/devices`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceListResponse {
    pub devices: Vec<DeviceListEntry>,
    /// Problems, such as unreadable files, and drivers and nodes that do not respond.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceListEntry {
    pub kind: String,
    pub name: String,
    pub aliases: Vec<String>,
    pub index: u32,
    pub source: DeviceSource,
    pub capabilities: Vec<String>,
    /// Whether any number of containers may use the device at the same time, without being counted.
    pub open: bool,
    pub model: String,
    /// The device's memory in bytes.
    pub memory: Option<u64>,
    #[serde(rename = "PCI")]
    pub pci: String,
    pub driver_version: String,
    pub compute_capability: String,
    pub mig_profile: String,
    pub parent: String,
    pub numa_node: Option<u32>,
    pub links: BTreeMap<String, u32>,
    pub shares: u32,
    pub set_aside: Option<String>,
    /// Whether the device was set aside because of a failure.
    pub faulty: bool,
    /// Whether the GPU is idle because jobs hold its node, or the node's CPUs or memory. Only in the list of all nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub blocked: bool,
    /// The node's name.
    pub node: String,
    pub figures: Option<DeviceMetrics>,
    pub processes: Vec<DeviceProcessEntry>,
    /// The device nodes in a container that has the device.
    pub nodes: Vec<String>,
    pub holders: Vec<DeviceHolderEntry>,
    /// Only in the list of all nodes.
    #[serde(rename = "NodeID", skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
}

/// A process that uses a device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceProcessEntry {
    #[serde(rename = "PID")]
    pub pid: u32,
    pub command: String,
    pub user: String,
    /// The name of the process's container; empty if it is not in any local container that has the device.
    pub container: String,
    /// The device memory that the process uses, in bytes.
    pub memory: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceHolderEntry {
    pub id: String,
    pub name: String,
    /// The user for whom a job runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The job's number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    #[serde(rename = "Use")]
    pub used: DeviceUsageTotals,
    /// The number of parts; `null` for the whole device, or if it is shared without parts.
    pub parts: Option<u32>,
}

/// The body of the requests that set a device aside and return it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DeviceSelectionBody {
    pub kind: String,
    pub name: String,
    pub reason: String,
}

impl DeviceListEntry {
    /// Returns the device's name and its aliases, the shortest first.
    pub fn names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = std::iter::once(&self.name).chain(&self.aliases).map(String::as_str).collect();
        names.sort_by_key(|name| name.len());
        names
    }

    /// Returns the kind with the device's shortest name, such as `nvidia.com/gpu=0`.
    pub fn qualified_name(&self) -> String {
        format!("{}={}", self.kind, self.names().first().copied().unwrap_or_default())
    }

    pub fn is_gpu(&self) -> bool {
        self.capabilities.iter().any(|capability| capability == "gpu")
    }
}
