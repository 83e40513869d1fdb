//! Devices that are declared in the node's settings.

use serde::{Deserialize, Serialize};

use super::{Facts, InventoryDevice, InventoryKind, Source};
use crate::cdi::{ContainerEdits, DeviceNode};
use crate::{DeviceError, Result};

/// One entry of the setting `devices`. The key is the kind's name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct DeclaredDevices {
    /// A plain counter of this size, without nodes.
    pub count: Option<u32>,
    /// The nodes, with one entry per device.
    pub nodes: Vec<DeclaredNode>,
    /// The path of a device's first node in the container; `{index}` numbers the container's devices from 0.
    pub inside: Option<String>,
    /// Further nodes for a container with any of the devices.
    pub shared_nodes: Vec<String>,
    /// `NAME=value` for a container with any of the devices.
    pub env: Vec<String>,
    /// The capabilities that requests can name; by default, the part of the kind after its slash.
    pub capabilities: Vec<String>,
    /// The number of parts in which a device can be shared.
    pub shares: Option<u32>,
    /// Whether the devices are available to everyone and are not counted. Also allowed for kinds from CDI
    /// specifications.
    pub open: bool,
    pub model: Option<String>,
    /// Memory of each device in bytes.
    pub memory: Option<u64>,
    /// A file with measurements, which another program writes; `{index}` is the device's index. Also allowed for kinds
    /// from other sources.
    pub figures: Option<String>,
    /// A file with the reason why a device must not be used. If the file is missing, is empty or contains `ok`, the
    /// device can be used.
    pub health: Option<String>,
}

/// The nodes of one device: one path, or several.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum DeclaredNode {
    One(String),
    Several(Vec<String>),
}

impl DeclaredNode {
    fn paths(&self) -> &[String] {
        match self {
            Self::One(path) => std::slice::from_ref(path),
            Self::Several(paths) => paths,
        }
    }
}

impl DeclaredDevices {
    /// Returns whether the entry only has rules for devices from other sources.
    pub fn is_rule(&self) -> bool {
        self.count.is_none() && self.nodes.is_empty()
    }

    /// Checks one entry.
    ///
    /// # Errors
    /// [`DeviceError::Setting`] for the first invalid setting.
    pub fn check(&self, kind: &str) -> Result<()> {
        let wrong =
            |key: &str, reason: String| Err(DeviceError::Setting { key: format!("devices.{kind}{key}"), reason });
        let plain = kind
            .split('/')
            .all(|part| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)));
        if !plain || kind.matches('/').count() > 1 {
            return wrong("", "the name must be a word or vendor.com/class".into());
        }
        if self.count.is_some() && !self.nodes.is_empty() {
            return wrong(".count", "count and nodes cannot both be set".into());
        }
        let measured = self.figures.is_some() || self.health.is_some();
        if self.is_rule() && !self.open && self.shares.is_none() && !measured {
            return wrong(
                "",
                "set count or nodes; or open, shares, figures or health for devices that are described elsewhere"
                    .into(),
            );
        }
        for (key, path) in [(".figures", &self.figures), (".health", &self.health)] {
            if let Some(path) = path.as_ref().filter(|path| !path.starts_with('/')) {
                return wrong(key, format!("{path:?} is not an absolute path"));
            }
        }
        if self.count == Some(0) {
            return wrong(".count", "must be greater than zero".into());
        }
        if self.shares == Some(0) {
            return wrong(".shares", "must be greater than zero".into());
        }
        let paths = self.nodes.iter().flat_map(DeclaredNode::paths).chain(&self.shared_nodes).chain(&self.inside);
        for path in paths {
            if !path.starts_with('/') {
                return wrong(".nodes", format!("{path:?} is not an absolute path"));
            }
        }
        if self.nodes.iter().any(|node| node.paths().is_empty()) {
            return wrong(".nodes", "a device has no node".into());
        }
        match self.env.iter().find(|variable| !variable.contains('=')) {
            Some(variable) => wrong(".env", format!("{variable:?} is not of the form NAME=value")),
            None => Ok(()),
        }
    }

    pub(super) fn kind(&self, name: &str) -> InventoryKind {
        let mut common = ContainerEdits { env: self.env.clone(), ..ContainerEdits::default() };
        common.device_nodes = self.shared_nodes.iter().map(DeviceNode::at).collect();
        let facts = Facts { model: self.model.clone().unwrap_or_default(), memory: self.memory, ..Facts::default() };
        let make = |index: u32, node: Option<&DeclaredNode>| {
            let mut device = InventoryDevice::named(index.to_string(), index);
            device.facts = facts.clone();
            device.shares = self.shares.unwrap_or(1);
            for (place, path) in node.map(DeclaredNode::paths).unwrap_or_default().iter().enumerate() {
                let node = match self.inside.as_ref().filter(|_| place == 0) {
                    Some(inside) => {
                        DeviceNode { path: inside.clone(), host_path: Some(path.clone()), ..DeviceNode::default() }
                    }
                    None => DeviceNode::at(path),
                };
                device.edits.device_nodes.push(node);
            }
            device.renumbered = self.inside.is_some();
            device
        };
        let devices = match self.count {
            Some(count) => (0..count).map(|index| make(index, None)).collect(),
            None => (0..).zip(&self.nodes).map(|(index, node)| make(index, Some(node))).collect(),
        };
        let capabilities = if self.capabilities.is_empty() { class(name) } else { self.capabilities.clone() };
        InventoryKind {
            name: name.to_owned(),
            source: Source::Declared,
            capabilities,
            common,
            devices,
            open: self.open,
            ..InventoryKind::default()
        }
    }
}

/// Returns the capability that a kind's name implies.
pub(super) fn class(kind: &str) -> Vec<String> {
    vec![kind.rsplit('/').next().unwrap_or(kind).to_owned()]
}

/// Parses dockerd's `node-generic-resources`: `NAME=number`, or `NAME=id` once for each device.
///
/// # Errors
/// [`DeviceError::Setting`] for entries in neither form.
pub fn parse_generic(list: &[String]) -> Result<Vec<InventoryKind>> {
    let wrong = |text: &str, reason: &str| DeviceError::Setting {
        key: "node-generic-resources".into(),
        reason: format!("{text:?}: {reason}"),
    };
    let mut kinds: Vec<InventoryKind> = Vec::new();
    for text in list {
        let (name, value) = text
            .split_once('=')
            .filter(|(name, value)| !name.is_empty() && !value.is_empty())
            .ok_or_else(|| wrong(text, "expected NAME=number or NAME=id"))?;
        let known = kinds.iter().position(|kind| kind.name == name);
        match (value.parse::<u32>(), known) {
            (Ok(0), _) => return Err(wrong(text, "the number must be greater than zero")),
            (Ok(count), None) => {
                kinds.push(DeclaredDevices { count: Some(count), ..DeclaredDevices::default() }.kind(name))
            }
            (Ok(_), Some(_)) => return Err(wrong(text, "the device is listed twice")),
            (Err(_), known) => {
                let place = known.unwrap_or_else(|| {
                    kinds.push(InventoryKind { devices: Vec::new(), ..DeclaredDevices::default().kind(name) });
                    kinds.len() - 1
                });
                let devices = &mut kinds[place].devices;
                if devices.iter().any(|device| device.name == value) {
                    return Err(wrong(text, "the device is listed twice"));
                }
                let index = u32::try_from(devices.len()).unwrap_or(u32::MAX);
                devices.push(InventoryDevice::named(value, index));
            }
        }
    }
    Ok(kinds)
}
