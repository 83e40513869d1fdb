//! Combines the devices from all sources into one list of kinds.

use std::collections::BTreeMap;

use super::declared::class;
use super::{DeclaredDevices, DeviceGroup, DeviceInventory, InventoryDevice, InventoryKind, Source};
use crate::cdi::{CdiSpecCache, ContainerEdits, QualifiedName};
use crate::measure::DeviceFault;
use crate::nvidia;

/// The GPUs that containers can use together, as with Docker. Other devices are only shared if their settings say so.
const SHAREABLE_GPU_KINDS: [&str; 3] = [nvidia::NVIDIA_GPU_KIND, "amd.com/gpu", "intel.com/gpu"];

/// Combines the devices that were found. `found` are the kinds from drivers and sysfs, `fixed` are plain counters, and
/// `side_by_side` determines whether containers share GPUs.
pub(crate) fn assemble(
    cache: &CdiSpecCache,
    declared: &BTreeMap<String, DeclaredDevices>,
    fixed: &[InventoryKind],
    found: Vec<InventoryKind>,
    aside: &BTreeMap<(String, String), String>,
    faults: &BTreeMap<(String, String), DeviceFault>,
    side_by_side: bool,
) -> DeviceInventory {
    let mut inventory =
        DeviceInventory { kinds: found, warnings: cache.errors().iter().map(ToString::to_string).collect() };
    for kind in from_cdi(cache) {
        match inventory.kinds.iter_mut().find(|known| known.name == kind.name) {
            Some(known) => {
                let stale = stale(cache, known, &kind);
                describe(known, kind, stale.is_some());
                inventory.warnings.extend(stale);
            }
            None => inventory.kinds.push(kind),
        }
    }
    for (name, entry) in declared {
        let known = inventory.kinds.iter_mut().find(|kind| kind.name == *name);
        match (known, entry.is_rule()) {
            (Some(kind), true) => {
                kind.open |= entry.open;
                if let Some(shares) = entry.shares {
                    kind.devices.iter_mut().for_each(|device| device.shares = shares);
                }
            }
            (None, true) => {
                inventory
                    .warnings
                    .push(format!("the setting devices.{name} has no effect: this machine has no such devices"));
            }
            (Some(_), false) => inventory.warnings.push(format!(
                "the setting devices.{name} is not used: a driver or a CDI specification has devices of this kind"
            )),
            (None, false) => inventory.kinds.push(entry.kind(name)),
        }
    }
    for kind in fixed {
        if inventory.kind(&kind.name).is_none() {
            inventory.kinds.push(kind.clone());
        }
    }
    for kind in &mut inventory.kinds {
        let has_shares = declared.get(&kind.name).is_some_and(|entry| entry.shares.is_some());
        kind.side_by_side = side_by_side && !has_shares && SHAREABLE_GPU_KINDS.contains(&kind.name.as_str());
        let missing_files = kind.missing_files.clone().filter(|_| !kind.described);
        for device in &mut kind.devices {
            device.set_aside = device.set_aside.take().or_else(|| missing_files.clone());
            let key = (kind.name.clone(), device.name.clone());
            if let Some(fault) = faults.get(&key) {
                device.set_aside = Some(fault.reason.clone());
                device.faulty = true;
            }
            if let Some(reason) = aside.get(&key) {
                device.set_aside = Some(reason.clone());
            }
        }
    }
    inventory
}

/// Returns the kinds from CDI specifications. Names with equal edits are one device; `all` stands for all other
/// devices.
fn from_cdi(cache: &CdiSpecCache) -> Vec<InventoryKind> {
    let mut kinds: Vec<InventoryKind> = Vec::new();
    for (QualifiedName { kind, name }, found) in cache.devices() {
        let place = kinds.iter().position(|known| known.name == kind).unwrap_or_else(|| {
            kinds.push(InventoryKind {
                capabilities: class(&kind),
                name: kind,
                source: Source::Cdi,
                ..InventoryKind::default()
            });
            kinds.len() - 1
        });
        let known = &mut kinds[place];
        let mut edits = found.common().clone();
        edits.extend(found.device.container_edits.clone());
        if name == "all" {
            known.groups.insert(name, DeviceGroup { members: Vec::new(), edits });
            continue;
        }
        match known.devices.iter_mut().find(|device| device.edits == edits) {
            Some(device) => device.aliases.push(name),
            None => {
                let mut device = InventoryDevice::named(name, 0);
                device.edits = edits;
                device.annotations = found.spec.annotations.clone();
                device.annotations.extend(found.device.annotations.clone());
                known.devices.push(device);
            }
        }
    }
    for kind in &mut kinds {
        // Numeric names are sorted as numbers.
        let key = |device: &InventoryDevice| device.short().parse::<u32>().unwrap_or(u32::MAX);
        kind.devices.sort_by(|one, other| key(one).cmp(&key(other)).then_with(|| one.name.cmp(&other.name)));
        for (index, device) in (0..).zip(&mut kind.devices) {
            device.index = index;
        }
        if let Some(all) = kind.groups.remove("all") {
            if kind.devices.is_empty() {
                let mut device = InventoryDevice::named("all", 0);
                device.edits = all.edits;
                kind.devices.push(device);
            } else {
                let members = (0..kind.devices.len()).collect();
                kind.groups.insert("all".into(), DeviceGroup { members, ..all });
            }
        }
    }
    kinds
}

/// Returns a warning if a specification is for another version of the driver than the running one, as after an update.
fn stale(cache: &CdiSpecCache, known: &InventoryKind, cdi: &InventoryKind) -> Option<String> {
    let running =
        known.devices.iter().map(|device| &device.facts.driver_version).find(|version| !version.is_empty())?;
    let edits = cdi.devices.iter().map(|device| &device.edits).chain(cdi.groups.values().map(|group| &group.edits));
    let version = edits.into_iter().find_map(driver_version).filter(|version| version != running)?;
    let name = cdi.devices.first()?.name.clone();
    let file = cache.find(&QualifiedName { kind: cdi.name.clone(), name }).ok()?.path.display().to_string();
    Some(format!(
        "CDI file {file} is for NVIDIA's driver {version}, but {running} is running: the file is ignored; regenerate it with \
         \"nvidia-ctk cdi generate\", or remove it"
    ))
}

/// Returns the version of NVIDIA's driver whose libraries these edits mount.
fn driver_version(edits: &ContainerEdits) -> Option<String> {
    edits.mounts.iter().find_map(|mount| {
        let name = mount.host_path.rsplit('/').next()?;
        let version = name.strip_prefix("libcuda.so.").or_else(|| name.strip_prefix("libnvidia-ml.so."))?;
        version.contains('.').then(|| version.to_owned())
    })
}

/// Adds a CDI specification to the devices that a driver reported. Unless it is stale, it determines what a container
/// with one of them sees.
fn describe(known: &mut InventoryKind, cdi: InventoryKind, stale: bool) {
    for described in cdi.devices {
        let names: Vec<&String> = std::iter::once(&described.name).chain(&described.aliases).collect();
        match known.devices.iter_mut().find(|device| names.iter().any(|name| device.has_name(name))) {
            Some(device) => {
                let more: Vec<String> = names.into_iter().filter(|name| !device.has_name(name)).cloned().collect();
                device.aliases.extend(more);
                device.annotations = described.annotations;
                if !stale {
                    device.edits = described.edits;
                }
            }
            None if stale => {}
            None => known.devices.push(described),
        }
    }
    if stale {
        return;
    }
    known.described = true;
    known.common = ContainerEdits::default();
    if let Some(all) = cdi.groups.get("all") {
        let members = (0..known.devices.len()).collect();
        known.groups.insert("all".into(), DeviceGroup { members, edits: all.edits.clone() });
    }
    for (index, device) in (0..).zip(&mut known.devices) {
        device.index = index;
    }
}
