//! Finds devices by a pattern: a kind, one or all devices of a kind, or a class that specifications define.

use crate::DeviceManager;
use crate::inventory::{DeviceInventory, InventoryDevice, InventoryKind, Source};

/// The annotation that assigns devices to a class, across kinds.
const CLASS_ANNOTATION: &str = "org.mobyproject.buildkit.device.class";

/// The annotation that allows every build to use a device.
const AUTOALLOW_ANNOTATION: &str = "org.mobyproject.buildkit.device.autoallow";

/// The devices that match a pattern.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MatchedDevices {
    /// The full names of the devices.
    pub names: Vec<String>,
    /// Whether all the devices are available to every build, according to their specifications.
    pub allowed: bool,
}

/// No device matches a pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no such device: there are {existing}{problems}")]
pub struct NoMatchingDevice {
    existing: String,
    problems: String,
}

impl DeviceManager {
    /// Returns the devices that match a pattern, whether they are in use or not. `vendor.com/class` matches the first
    /// device of a kind, `vendor.com/class=name` a single one, `vendor.com/class=*` all of them, and `class` all
    /// devices that are annotated with that class.
    ///
    /// # Errors
    /// If nothing matches; the message lists the existing devices.
    pub fn matching(&self, pattern: &str) -> Result<MatchedDevices, NoMatchingDevice> {
        let inventory = self.inventory();
        named(&inventory, pattern).ok_or_else(|| {
            let there: Vec<String> = inventory
                .kinds
                .iter()
                .flat_map(|kind| kind.devices.iter().map(|device| format!("{}={}", kind.name, device.short())))
                .collect();
            let there = if there.is_empty() { "none".to_owned() } else { there.join(", ") };
            let problems: String = inventory.warnings.iter().map(|warning| format!("; {warning}")).collect();
            NoMatchingDevice { existing: there, problems }
        })
    }
}

fn has_all(kind: &InventoryKind) -> bool {
    kind.groups.contains_key("all") || kind.source != Source::Cdi
}

fn named(inventory: &DeviceInventory, pattern: &str) -> Option<MatchedDevices> {
    let of_kind = |kind: &str| inventory.kind(kind).filter(|kind| !kind.devices.is_empty());
    let found: Vec<(&InventoryKind, &InventoryDevice, String)> = match pattern.split_once('=') {
        Some((kind, "*")) => {
            let kind = of_kind(kind)?;
            kind.devices.iter().map(|device| (kind, device, device.name.clone())).collect()
        }
        // NVIDIA's guides use the name `all`, which its specifications define. It also works without a specification.
        Some((kind, "all")) if of_kind(kind).is_some_and(has_all) => {
            let kind = of_kind(kind)?;
            kind.devices.iter().map(|device| (kind, device, "all".to_owned())).collect()
        }
        Some((kind, name)) => {
            let kind = of_kind(kind)?;
            let device = kind.devices.iter().find(|device| device.has_name(name))?;
            vec![(kind, device, name.to_owned())]
        }
        None => match of_kind(pattern) {
            Some(kind) => kind.devices.first().map(|device| (kind, device, device.name.clone())).into_iter().collect(),
            None => {
                let all = inventory.kinds.iter().flat_map(|kind| kind.devices.iter().map(move |device| (kind, device)));
                all.filter(|(_, device)| device.annotations.get(CLASS_ANNOTATION).is_some_and(|class| class == pattern))
                    .map(|(kind, device)| (kind, device, device.name.clone()))
                    .collect()
            }
        },
    };
    let allowed =
        |device: &InventoryDevice| device.annotations.get(AUTOALLOW_ANNOTATION).is_some_and(|said| said == "true");
    let mut names: Vec<String> = found.iter().map(|(kind, _, name)| format!("{}={name}", kind.name)).collect();
    names.dedup();
    (!found.is_empty()).then(|| MatchedDevices { names, allowed: found.iter().all(|(_, device, _)| allowed(device)) })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::inventory::DeviceGroup;

    fn device(name: &str, notes: &[(&str, &str)]) -> InventoryDevice {
        let annotations = notes.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        InventoryDevice { annotations, ..InventoryDevice::named(name, 0) }
    }

    #[test]
    fn patterns_match_one_device_all_devices_or_a_class() {
        let kind = |name: &str, devices: Vec<InventoryDevice>, groups| InventoryKind {
            name: name.into(),
            source: Source::Cdi,
            devices,
            groups,
            ..InventoryKind::default()
        };
        let all = BTreeMap::from([("all".to_owned(), DeviceGroup::default())]);
        let foo = device("foo", &[(AUTOALLOW_ANNOTATION, "true")]);
        let bar = device("bar", &[(CLASS_ANNOTATION, "class1"), (AUTOALLOW_ANNOTATION, "true")]);
        let inventory = DeviceInventory {
            kinds: vec![
                kind("a.com/x", vec![foo, bar], BTreeMap::new()),
                kind("b.com/y", vec![device("baz", &[(CLASS_ANNOTATION, "class1")])], all),
                InventoryKind { source: Source::Nvidia, ..kind("c.com/gpu", vec![device("0", &[])], BTreeMap::new()) },
            ],
            warnings: Vec::new(),
        };
        let found = |pattern: &str| {
            named(&inventory, pattern).map(|MatchedDevices { names, allowed }| format!("{} {allowed}", names.join(" ")))
        };
        assert_eq!(found("a.com/x").unwrap(), "a.com/x=foo true");
        assert_eq!(found("a.com/x=bar").unwrap(), "a.com/x=bar true");
        assert_eq!(found("a.com/x=*").unwrap(), "a.com/x=foo a.com/x=bar true");
        assert_eq!(found("b.com/y=all").unwrap(), "b.com/y=all false");
        assert_eq!(found("c.com/gpu=all").unwrap(), "c.com/gpu=all false");
        assert_eq!(found("class1").unwrap(), "a.com/x=bar b.com/y=baz false");
        for nothing in ["a.com/x=all", "a.com/x=baz", "c.com/z", "class2", "", "=", "a.com/x="] {
            assert_eq!(found(nothing), None, "{nothing}");
        }
    }
}
