//! The kinds of devices on a machine, from all sources.

mod assemble;
mod declared;
mod drm;

pub use hoist_proto::spec::{DeviceAttributes as Facts, DeviceSource as Source};
use std::collections::BTreeMap;

use hoist_proto::spec::{DeviceKind, NodeDevice};
use serde::Serialize;

pub(crate) use assemble::assemble;
pub use declared::{DeclaredDevices, DeclaredNode, parse_generic};
pub(crate) use drm::discover as discover_drm;

use crate::cdi::ContainerEdits;

/// Devices that are interchangeable except for their properties.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct InventoryKind {
    /// `vendor.com/class`, or a single word for a counter.
    pub name: String,
    pub source: Source,
    /// The capabilities that requests can name, such as `gpu`.
    pub capabilities: Vec<String>,
    /// The edits for a container with any of the devices.
    #[serde(skip)]
    pub common: ContainerEdits,
    /// The devices, sorted by index.
    pub devices: Vec<InventoryDevice>,
    /// Names that stand for several devices, such as `all`.
    #[serde(skip)]
    pub groups: BTreeMap<String, DeviceGroup>,
    /// Whether the devices are available to everyone at any time, and are not counted.
    pub open: bool,
    /// Whether containers that request no share use the devices together ([`DeviceKind::common`]).
    pub side_by_side: bool,
    /// Whether a CDI specification, not the driver, determines what a container with one of the devices sees.
    #[serde(skip)]
    pub described: bool,
    /// Why containers cannot get the driver's files.
    #[serde(skip)]
    pub missing_files: Option<String>,
}

impl InventoryKind {
    /// Returns the parts that are needed for choosing devices.
    pub(crate) fn to_device_kind(&self) -> DeviceKind {
        DeviceKind {
            name: self.name.clone(),
            source: self.source,
            capabilities: self.capabilities.clone(),
            groups: self.groups.keys().cloned().collect(),
            open: self.open,
            common: self.side_by_side,
            devices: self.devices.iter().map(InventoryDevice::plain).collect(),
        }
    }
}

/// A name that stands for several devices.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DeviceGroup {
    /// Indices into [`InventoryKind::devices`].
    pub members: Vec<usize>,
    /// The edits that are used instead of those of the members.
    pub edits: ContainerEdits,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct InventoryDevice {
    /// The device's unique name in the ledger: its UUID if it has one.
    pub name: String,
    /// Other names by which the device can be requested.
    pub aliases: Vec<String>,
    /// The device's index on this machine.
    pub index: u32,
    pub facts: Facts,
    /// The number of parts in which the device can be shared; 1 means that it is always exclusive.
    pub shares: u32,
    /// The reason why the device is set aside.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set_aside: Option<String>,
    /// Whether the device is set aside because of a fault.
    pub faulty: bool,
    /// The annotations from its CDI specification.
    #[serde(skip)]
    pub annotations: BTreeMap<String, String>,
    #[serde(skip)]
    pub edits: ContainerEdits,
    /// Whether node paths can contain `{index}`, which is replaced by the device's index in the container.
    #[serde(skip)]
    pub renumbered: bool,
}

/// Scores for how close two devices are to each other.
pub mod near {
    /// The score for each active NVLink between two devices.
    pub const NVLINK: u32 = 100;
    pub const SAME_BOARD: u32 = 60;
    pub const SAME_SWITCH: u32 = 50;
    pub const SEVERAL_SWITCHES: u32 = 40;
    pub const SAME_HOST_BRIDGE: u32 = 30;
    pub const SAME_NUMA_NODE: u32 = 20;
    pub const SAME_MACHINE: u32 = 10;
}

impl InventoryDevice {
    /// Creates a device of which only the name and the index are known.
    pub fn named(name: impl Into<String>, index: u32) -> Self {
        Self {
            name: name.into(),
            aliases: Vec::new(),
            index,
            facts: Facts::default(),
            shares: 1,
            set_aside: None,
            faulty: false,
            annotations: BTreeMap::new(),
            edits: ContainerEdits::default(),
            renumbered: false,
        }
    }

    fn plain(&self) -> NodeDevice {
        NodeDevice {
            name: self.name.clone(),
            aliases: self.aliases.clone(),
            index: self.index,
            facts: self.facts.clone(),
            shares: self.shares,
            set_aside: self.set_aside.clone(),
            faulty: self.faulty,
            held: Vec::new(),
        }
    }

    /// Returns whether this is one of the device's names.
    pub fn has_name(&self, name: &str) -> bool {
        self.name == name || self.aliases.iter().any(|alias| alias == name)
    }

    /// Returns the shortest name, for messages.
    pub fn short(&self) -> &str {
        self.aliases
            .iter()
            .map(String::as_str)
            .chain([self.name.as_str()])
            .min_by_key(|name| name.len())
            .unwrap_or(&self.name)
    }
}

/// All devices of the machine.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct DeviceInventory {
    pub kinds: Vec<InventoryKind>,
    /// Messages about problems, such as unreadable files or a driver that does not answer.
    pub warnings: Vec<String>,
}

impl DeviceInventory {
    pub fn kind(&self, name: &str) -> Option<&InventoryKind> {
        self.kinds.iter().find(|kind| kind.name == name)
    }

    /// Finds a device by its kind and any of its names.
    pub fn find(&self, kind: &str, name: &str) -> Option<(&InventoryKind, &InventoryDevice)> {
        let kind = self.kind(kind)?;
        kind.devices.iter().find(|device| device.has_name(name)).map(|device| (kind, device))
    }
}
