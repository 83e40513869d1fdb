//! Converts a kind of devices to a CDI specification.

use crate::cdi::{self, CdiSpec, ContainerEdits};
use crate::inventory::{DeviceInventory, InventoryKind, Source};
use crate::{DeviceError, Result};

/// Returns the kind with this name, or without a name the first one that comes from a driver, sysfs or the settings.
pub(super) fn find(inventory: &DeviceInventory, kind: &str) -> Result<InventoryKind> {
    let fits = |one: &&InventoryKind| {
        one.source != Source::Cdi && one.name.contains('/') && (kind.is_empty() || one.name == kind)
    };
    inventory.kinds.iter().find(fits).cloned().ok_or_else(|| {
        let there: Vec<&str> = inventory.kinds.iter().map(|kind| kind.name.as_str()).collect();
        DeviceError::Impossible(format!(
            "nothing to generate{}: no driver, sysfs entry or setting describes such devices (available: {}){}",
            if kind.is_empty() { String::new() } else { format!(" for {kind}") },
            there.join(", "),
            inventory.warnings.iter().map(|warning| format!("; {warning}")).collect::<String>(),
        ))
    })
}

/// Lists each device under all its names, and adds `all`. `common` are the edits for a container with any of the
/// devices.
pub(super) fn specify(kind: &InventoryKind, common: ContainerEdits) -> Result<CdiSpec> {
    let mut all = ContainerEdits::default();
    let mut devices = Vec::new();
    for (index, device) in kind.devices.iter().enumerate() {
        let mut edits = device.edits.clone();
        for node in &mut edits.device_nodes {
            node.path = node.path.replace("{index}", &index.to_string());
        }
        if edits.is_empty() {
            return Err(DeviceError::Impossible(format!(
                "{}={} is a plain counter: a CDI device must have at least one container edit",
                kind.name, device.name
            )));
        }
        all.extend(edits.clone());
        for name in std::iter::once(&device.name).chain(&device.aliases) {
            devices.push(cdi::CdiDevice {
                name: name.clone(),
                container_edits: edits.clone(),
                ..cdi::CdiDevice::default()
            });
        }
    }
    devices.push(cdi::CdiDevice { name: "all".into(), container_edits: all, ..cdi::CdiDevice::default() });
    let mut spec = CdiSpec {
        cdi_version: "0.3.0".into(),
        kind: kind.name.clone(),
        devices,
        container_edits: common,
        ..CdiSpec::default()
    };
    spec.cdi_version = cdi::minimum(&spec).0.to_owned();
    Ok(spec)
}
