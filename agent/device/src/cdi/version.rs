//! The versions of the specification, and which features each has introduced.

use super::model::{CdiSpec, ContainerEdits};

/// All released versions, in order.
const RELEASED_CDI_VERSIONS: [&str; 8] = ["0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "1.0.0", "1.1.0"];

/// Returns the index of a version in [`RELEASED_CDI_VERSIONS`]; `None` if it was never released.
pub(super) fn rank(version: &str) -> Option<usize> {
    RELEASED_CDI_VERSIONS.iter().position(|released| *released == version)
}

/// Returns the oldest version that permits everything that a specification uses, and the key that requires it.
pub fn minimum(spec: &CdiSpec) -> (&'static str, String) {
    let (rank, key) =
        needs(spec).into_iter().fold((0, String::new()), |most, need| if need.0 > most.0 { need } else { most });
    (RELEASED_CDI_VERSIONS[rank], key)
}

/// Returns `(rank, key)` of each feature in use that older versions lack.
fn needs(spec: &CdiSpec) -> Vec<(usize, String)> {
    const RANK_V0_4: usize = 1;
    const RANK_V0_5: usize = 2;
    const RANK_V0_6: usize = 3;
    let mut found = Vec::new();
    if !spec.annotations.is_empty() {
        found.push((RANK_V0_6, "annotations".to_owned()));
    }
    if spec.kind.split_once('/').is_some_and(|(_, class)| class.contains('.')) {
        found.push((RANK_V0_6, "kind".to_owned()));
    }
    edits(&spec.container_edits, "containerEdits", &mut found);
    for (index, device) in spec.devices.iter().enumerate() {
        let at = format!("devices[{index}]");
        if !device.annotations.is_empty() {
            found.push((RANK_V0_6, format!("{at}.annotations")));
        }
        if device.name.starts_with(|first: char| first.is_ascii_digit()) {
            found.push((RANK_V0_5, format!("{at}.name")));
        }
        edits(&device.container_edits, &format!("{at}.containerEdits"), &mut found);
    }
    debug_assert!(RELEASED_CDI_VERSIONS[RANK_V0_4] == "0.4.0" && RELEASED_CDI_VERSIONS[RANK_V0_6] == "0.6.0");
    found
}

fn edits(edits: &ContainerEdits, at: &str, found: &mut Vec<(usize, String)>) {
    const RANK_V0_4: usize = 1;
    const RANK_V0_5: usize = 2;
    const RANK_V0_7: usize = 4;
    const RANK_V1_1: usize = 7;
    for (index, mount) in edits.mounts.iter().enumerate() {
        if mount.kind.is_some() {
            found.push((RANK_V0_4, format!("{at}.mounts[{index}].type")));
        }
    }
    for (index, node) in edits.device_nodes.iter().enumerate() {
        if node.host_path.is_some() {
            found.push((RANK_V0_5, format!("{at}.deviceNodes[{index}].hostPath")));
        }
    }
    if !edits.additional_gids.is_empty() {
        found.push((RANK_V0_7, format!("{at}.additionalGids")));
    }
    if let Some(rdt) = &edits.intel_rdt {
        found.push((RANK_V0_7, format!("{at}.intelRdt")));
        if !rdt.schemata.is_empty() {
            found.push((RANK_V1_1, format!("{at}.intelRdt.schemata")));
        }
        if rdt.enable_monitoring {
            found.push((RANK_V1_1, format!("{at}.intelRdt.enableMonitoring")));
        }
    }
    if !edits.net_devices.is_empty() {
        found.push((RANK_V1_1, format!("{at}.netDevices")));
    }
}
