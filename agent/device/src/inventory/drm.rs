//! Finds AMD and Intel GPUs in sysfs.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use super::{InventoryDevice, InventoryKind, Source};
use crate::cdi::{ContainerEdits, DeviceNode};

/// `(PCI vendor, kind, nodes that all devices need)`
const DRM_VENDORS: [(&str, &str, &[&str]); 2] =
    [("0x1002", "amd.com/gpu", &["/dev/kfd"]), ("0x8086", "intel.com/gpu", &[])];

/// AMD GPUs with less memory than this are integrated graphics, which use the machine's memory.
const MIN_DISCRETE_GPU_MEMORY: u64 = 4 << 30;

/// Returns the GPUs below `sys` (usually `/sys`) whose nodes are below `dev` (`/dev`).
pub(crate) fn discover(sys: &Path, dev: &Path) -> Vec<InventoryKind> {
    let mut cards: Vec<(u32, PathBuf)> = std::fs::read_dir(sys.join("class/drm"))
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| {
            // `card0`; outputs are `card0-DP-1`.
            let number = entry.file_name().to_str()?.strip_prefix("card")?.parse().ok()?;
            Some((number, entry.path()))
        })
        .collect();
    cards.sort();
    let mut found: BTreeMap<&str, Vec<InventoryDevice>> = BTreeMap::new();
    for (card, path) in &cards {
        let hardware = path.join("device");
        let part_of = part_of(sys, &hardware, &cards);
        let vendor = read(&part_of.as_ref().unwrap_or(&hardware).join("vendor"));
        let Some((_, name, _)) = DRM_VENDORS.iter().find(|(known, ..)| *known == vendor) else { continue };
        let devices = found.entry(name).or_default();
        let index = u32::try_from(devices.len()).unwrap_or(u32::MAX);
        let mut device = device(index, *card, &hardware, part_of.as_deref(), dev);
        device.facts.by_name_only = match (*name, device.facts.memory) {
            ("amd.com/gpu", memory) => memory.is_some_and(|memory| memory < MIN_DISCRETE_GPU_MEMORY),
            _ => true,
        };
        devices.push(device);
    }
    let graphics = found.values().flatten().filter(|device| device.facts.by_name_only).count();
    if graphics == count_gpus(sys).max(found.values().map(Vec::len).sum()) {
        found.values_mut().flatten().for_each(|device| device.facts.only_graphics = true);
    }
    let kind = |(_, name, shared): &(&str, &str, &[&str])| {
        let devices = found.remove(*name)?;
        let shared = shared.iter().filter(|path| dev.join(path.trim_start_matches("/dev/")).exists());
        Some(InventoryKind {
            name: (*name).to_owned(),
            source: Source::Sysfs,
            capabilities: ["gpu", "compute", "graphics", "video", "display", "utility"].map(str::to_owned).to_vec(),
            common: ContainerEdits {
                device_nodes: shared.map(|path| DeviceNode::at(*path)).collect(),
                ..ContainerEdits::default()
            },
            devices,
            ..InventoryKind::default()
        })
    };
    DRM_VENDORS.iter().filter_map(kind).collect()
}

/// Counts the GPUs on the PCI bus, with or without a driver. Simple display adapters, as in servers, do not count.
fn count_gpus(sys: &Path) -> usize {
    const GPU_PCI_VENDOR_IDS: [&str; 3] = ["0x1002", "0x10de", "0x8086"];
    let devices = std::fs::read_dir(sys.join("bus/pci/devices")).into_iter().flatten().flatten();
    let is_gpu = |path: PathBuf| {
        read(&path.join("class")).starts_with("0x03")
            && GPU_PCI_VENDOR_IDS.contains(&read(&path.join("vendor")).as_str())
    };
    devices.filter(|device| is_gpu(device.path())).count()
}

/// Returns the card that a device is a part of. AMD's driver shows the further parts of a card as separate devices,
/// without an address or a vendor.
fn part_of(sys: &Path, hardware: &Path, cards: &[(u32, PathBuf)]) -> Option<PathBuf> {
    let name = std::fs::canonicalize(hardware).ok()?.file_name()?.to_string_lossy().into_owned();
    if !name.starts_with("amdgpu_xcp") {
        return None;
    }
    let render = render_node(hardware)?;
    let nodes = std::fs::read_dir(sys.join("class/kfd/kfd/topology/nodes")).into_iter().flatten().flatten();
    let address = nodes.into_iter().find_map(|node| {
        let text = read(&node.path().join("properties"));
        let number = |name: &str| -> Option<u64> {
            text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
        };
        let ours = number("drm_render_minor").is_some_and(|minor| render == format!("renderD{minor}"));
        // The last bits of the address, which contain the function, number the card's parts.
        let (domain, place) = (number("domain").unwrap_or(0), number("location_id").filter(|_| ours)?);
        Some(format!("{domain:04x}:{:02x}:{:02x}.0", place >> 8 & 0xff, place >> 3 & 0x1f))
    })?;
    cards.iter().map(|(_, path)| path.join("device")).find(|other| {
        std::fs::canonicalize(other).is_ok_and(|path| path.file_name().is_some_and(|name| *name == *address))
    })
}

/// Returns the name of a card's render node, which has a different number than the card.
fn render_node(hardware: &Path) -> Option<String> {
    std::fs::read_dir(hardware.join("drm")).into_iter().flatten().flatten().find_map(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        name.starts_with("renderD").then_some(name)
    })
}

fn device(index: u32, card: u32, hardware: &Path, part_of: Option<&Path>, dev: &Path) -> InventoryDevice {
    let whole = part_of.unwrap_or(hardware);
    let base = |path: &Path| {
        let path = std::fs::canonicalize(path).ok();
        path.and_then(|path| Some(path.file_name()?.to_string_lossy().into_owned())).unwrap_or_default()
    };
    let (pci, unique) = (base(whole), read(&whole.join("unique_id")));
    let mut name = match (unique.is_empty(), pci.is_empty()) {
        (false, _) => format!("GPU-{unique}"),
        (true, false) => format!("pci-{pci}"),
        (true, true) => index.to_string(),
    };
    if part_of.is_some() {
        name.push_str(&format!("-{}", base(hardware)));
    }
    let mut device = InventoryDevice::named(name, index);
    let address = Some(pci).filter(|pci| part_of.is_none() && !pci.is_empty());
    device.aliases = [Some(index.to_string()), address.clone()]
        .into_iter()
        .flatten()
        .filter(|alias| *alias != device.name)
        .collect();
    let product = read(&whole.join("product_name"));
    device.facts.model = if product.is_empty() { read(&whole.join("device")) } else { product };
    device.facts.memory = read(&whole.join("mem_info_vram_total")).parse().ok();
    device.facts.numa = read(&whole.join("numa_node")).parse().ok();
    device.facts.pci = address.unwrap_or_default();
    device.edits.device_nodes.push(DeviceNode::at(format!("/dev/dri/card{card}")));
    if let Some(render) = render_node(hardware).filter(|render| dev.join("dri").join(render).exists()) {
        device.edits.device_nodes.push(DeviceNode::at(format!("/dev/dri/{render}")));
    }
    device
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).map(|text| text.trim().to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cards_are_discovered_as_one_kind_per_vendor() {
        let dir = tempfile::tempdir().unwrap();
        let (sys, dev) = (dir.path().join("sys"), dir.path().join("dev"));
        std::fs::create_dir_all(dev.join("dri")).unwrap();
        std::fs::write(dev.join("kfd"), "").unwrap();
        for (card, vendor, name, memory) in [
            (0, "0x8086", "0000:00:02.0", ""),
            (1, "0x1002", "0000:03:00.0", "536870912"),
            (2, "0x1002", "0000:c4:00.0", "206158430208"),
            (3, "", "amdgpu_xcp_1", ""),
            (4, "", "vgem", ""),
        ] {
            let hardware = sys.join("devices").join(name);
            let render = format!("renderD{}", 128 + card);
            std::fs::create_dir_all(hardware.join("drm").join(&render)).unwrap();
            std::fs::write(dev.join("dri").join(&render), "").unwrap();
            for (file, text) in [("vendor", vendor), ("mem_info_vram_total", memory)] {
                if !text.is_empty() {
                    std::fs::write(hardware.join(file), format!("{text}\n")).unwrap();
                }
            }
            let class = sys.join("class/drm").join(format!("card{card}"));
            std::fs::create_dir_all(&class).unwrap();
            std::os::unix::fs::symlink(&hardware, class.join("device")).unwrap();
        }
        // The compute driver knows which card a part belongs to: bus 0xc4, with the part's number in the last bits.
        let node = sys.join("class/kfd/kfd/topology/nodes/2");
        std::fs::create_dir_all(&node).unwrap();
        let properties = format!("simd_count 304\ndomain 0\nlocation_id {}\ndrm_render_minor 131\n", (0xc4 << 8) + 1);
        std::fs::write(node.join("properties"), properties).unwrap();

        let kinds = discover(&sys, &dev);
        let amd = &kinds[0];
        assert_eq!((amd.name.as_str(), amd.devices.len()), ("amd.com/gpu", 3));
        assert_eq!(amd.common.device_nodes, [DeviceNode::at("/dev/kfd")]);
        let [small, card, part] = &amd.devices[..] else { panic!("{amd:?}") };
        assert!(small.facts.by_name_only && !card.facts.by_name_only && !part.facts.by_name_only);
        assert!(card.has_name("1") && card.has_name("0000:c4:00.0") && card.has_name("pci-0000:c4:00.0"), "{card:?}");
        assert_eq!((part.name.as_str(), part.facts.memory), ("pci-0000:c4:00.0-amdgpu_xcp_1", Some(206_158_430_208)));
        let paths: Vec<&str> = part.edits.device_nodes.iter().map(|node| node.path.as_str()).collect();
        assert_eq!(paths, ["/dev/dri/card3", "/dev/dri/renderD131"]);
        assert_eq!((kinds[1].name.as_str(), kinds[1].devices.len()), ("intel.com/gpu", 1));
        assert!(kinds[1].devices[0].facts.by_name_only);
        assert!(discover(&dir.path().join("none"), &dev).is_empty());
    }
}
