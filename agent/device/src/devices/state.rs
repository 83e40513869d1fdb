//! The list of devices from all sources, and their problems.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use hoist_choice::DeviceKey;

use super::DeviceOptions;
use crate::cdi::{CdiSpecCache, ContainerEdits, DeviceNode};
use crate::inventory::{DeclaredDevices, DeviceInventory, InventoryKind, assemble, discover_drm};
use crate::measure::FaultTracker;
use crate::nvidia::NvidiaGpus;
use crate::{Assigned, DeviceError, Result};

/// How often to search for hardware. It rarely changes, and the search takes a while.
const HARDWARE_SCAN_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct InventoryState {
    cache: CdiSpecCache,
    pub declared: BTreeMap<String, DeclaredDevices>,
    fixed: Vec<InventoryKind>,
    /// When sysfs was last read; `found` are the devices from it.
    asked: Option<Instant>,
    found: Vec<InventoryKind>,
    pub aside: BTreeMap<DeviceKey, String>,
    pub aside_file: Option<PathBuf>,
    /// Devices that could not be assigned, with the reason and the missing file.
    missing: BTreeMap<DeviceKey, (String, PathBuf)>,
    pub faults: FaultTracker,
    /// When the devices were last measured.
    pub looked: Option<Instant>,
    pub inventory: DeviceInventory,
    /// The devices, and why each is set aside, at the last call of [`has_changed`](Self::has_changed).
    before: Vec<(DeviceKey, Option<String>)>,
}

impl InventoryState {
    pub fn new(options: DeviceOptions, fixed: Vec<InventoryKind>) -> Self {
        Self {
            cache: CdiSpecCache::new(options.spec_dirs),
            declared: options.declared,
            fixed,
            asked: None,
            found: Vec::new(),
            aside: BTreeMap::new(),
            aside_file: None,
            missing: BTreeMap::new(),
            faults: FaultTracker::default(),
            looked: None,
            inventory: DeviceInventory::default(),
            before: Vec::new(),
        }
    }

    /// Returns whether devices were added, removed, set aside or returned since the last call.
    pub fn has_changed(&mut self) -> bool {
        let devices = self.inventory.kinds.iter().flat_map(|kind| kind.devices.iter().map(move |one| (kind, one)));
        let now: Vec<(DeviceKey, Option<String>)> =
            devices.map(|(kind, one)| ((kind.name.clone(), one.name.clone()), one.set_aside.clone())).collect();
        let changed = self.before != now;
        self.before = now;
        changed
    }

    pub fn spec_dirs(&self) -> Vec<PathBuf> {
        self.cache.dirs().to_vec()
    }

    /// Rebuilds the list of devices from all sources. Without `nvidia`, hardware discovery is skipped.
    pub fn refresh(&mut self, nvidia: Option<&NvidiaGpus>, side_by_side: bool) {
        self.cache.refresh();
        let (mut found, mut warnings) = (Vec::new(), Vec::new());
        if let Some(nvidia) = nvidia {
            if self.asked.is_none_or(|asked| asked.elapsed() > HARDWARE_SCAN_INTERVAL) {
                self.asked = Some(Instant::now());
                self.found = discover_drm(Path::new("/sys"), Path::new("/dev"));
            }
            let gpus = nvidia.discovered();
            warnings = gpus.warnings;
            found.extend(gpus.kind);
            found.extend(self.found.iter().cloned());
        }
        self.missing.retain(|_, (_, path)| !path.exists());
        let mut aside = self.aside.clone();
        for (key, (reason, _)) in &self.missing {
            aside.entry(key.clone()).or_insert_with(|| reason.clone());
        }
        self.inventory =
            assemble(&self.cache, &self.declared, &self.fixed, found, &aside, &self.faults.known, side_by_side);
        self.inventory.warnings.extend(warnings);
    }

    pub fn key(&self, kind: &str, name: &str) -> Result<DeviceKey> {
        let found = self.inventory.find(kind, name).map(|(kind, device)| (kind.name.clone(), device.name.clone()));
        found.ok_or_else(|| DeviceError::NoSuchDevice { name: format!("{kind}={name}"), hint: String::new() })
    }

    /// Returns whether the devices of a kind are available to everyone at any time.
    pub fn is_open(&self, kind: &str) -> bool {
        self.declared.get(kind).is_some_and(|entry| entry.open)
    }

    /// Returns whether all devices of a kind were set aside by command.
    pub fn is_drained(&self, kind: &str) -> bool {
        let aside = |name: &String| self.aside.contains_key(&(kind.to_owned(), name.clone()));
        self.inventory.kind(kind).is_some_and(|kind| kind.devices.iter().all(|device| aside(&device.name)))
    }

    /// Makes a device available again, whatever was wrong with it.
    pub fn clear_problems(&mut self, key: &DeviceKey) {
        self.missing.remove(key);
        self.faults.clear_fault(key);
    }

    /// Sets devices aside until a file that their containers need exists, so that no further requests are sent to this
    /// node only to fail.
    pub fn set_aside_for_missing_file(&mut self, devices: &[Assigned], path: PathBuf, reason: &str) {
        for one in devices {
            tracing::warn!(
                device = format!("{}={}", one.kind, one.name),
                reason,
                "setting a device aside: a file is missing"
            );
            self.missing.insert((one.kind.clone(), one.name.clone()), (reason.to_owned(), path.clone()));
        }
    }
}

/// Returns the first file or node that edits need and the host lacks, with a message.
pub(super) fn missing(edits: &ContainerEdits) -> Option<(PathBuf, String)> {
    let is_bind = |options: &[String]| options.iter().any(|option| option == "bind" || option == "rbind");
    let mounts = edits.mounts.iter().filter(|mount| is_bind(&mount.options)).map(|mount| &*mount.host_path);
    // A node with a complete type and number need not exist on the host.
    let is_complete = |node: &&DeviceNode| {
        node.kind.as_deref() == Some("p") || (node.kind.is_some() && node.major.is_some() && node.minor.is_some())
    };
    let nodes = edits.device_nodes.iter().filter(|node| !is_complete(node)).map(DeviceNode::host);
    let missing = |path: &str| std::fs::metadata(path).err();
    let mount = mounts.into_iter().find_map(|path| Some((path, format!("cannot mount {path}: {}", missing(path)?))));
    let node = || {
        let mut nodes = nodes.into_iter();
        nodes.find_map(|path| Some((path, format!("cannot examine the device node {path}: {}", missing(path)?))))
    };
    mount.or_else(node).map(|(path, reason)| (PathBuf::from(path), reason))
}
