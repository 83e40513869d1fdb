//! Treats empty values as missing ones.
//!
//! Files make a setting optional with `platform: ${PLATFORM:-}`, and an override file has a key without a value once
//! everything below it is commented out.

use std::sync::LazyLock;

use super::node::{MergeDirective, Node, Value};
use super::pattern::{KeyPath, PatternTable};

/// The keys and list items for which an empty text means that they are not set. Elsewhere it is a value of its own, as
/// in `environment` and `command`, or a mistake, as for numbers and booleans.
static OPTIONAL_TEXTS: LazyLock<PatternTable<()>> = LazyLock::new(|| {
    PatternTable::new(&[
        ("services.*.build.context", ()),
        ("services.*.build.dockerfile", ()),
        ("services.*.build.dockerfile_inline", ()),
        ("services.*.build.isolation", ()),
        ("services.*.build.network", ()),
        ("services.*.build.no_cache_filter.*", ()),
        ("services.*.build.provenance", ()),
        ("services.*.build.sbom", ()),
        ("services.*.build.secrets.*.target", ()),
        ("services.*.build.target", ()),
        ("services.*.cgroup_parent", ()),
        ("services.*.configs.*.gid", ()),
        ("services.*.configs.*.target", ()),
        ("services.*.configs.*.uid", ()),
        ("services.*.container_name", ()),
        ("services.*.cpuset", ()),
        ("services.*.deploy.endpoint_mode", ()),
        ("services.*.deploy.mode", ()),
        ("services.*.deploy.restart_policy.condition", ()),
        ("services.*.deploy.rollback_config.failure_action", ()),
        ("services.*.deploy.update_config.failure_action", ()),
        ("services.*.devices.*", ()),
        ("services.*.devices.*.target", ()),
        ("services.*.dns.*", ()),
        ("services.*.domainname", ()),
        ("services.*.env_file.*.format", ()),
        ("services.*.expose.*", ()),
        ("services.*.gpus.*.driver", ()),
        ("services.*.hostname", ()),
        ("services.*.ipc", ()),
        ("services.*.isolation", ()),
        ("services.*.logging.driver", ()),
        ("services.*.mac_address", ()),
        ("services.*.network_mode", ()),
        ("services.*.networks.*.interface_name", ()),
        ("services.*.networks.*.ipv4_address", ()),
        ("services.*.networks.*.ipv6_address", ()),
        ("services.*.networks.*.link_local_ips.*", ()),
        ("services.*.networks.*.mac_address", ()),
        ("services.*.pid", ()),
        ("services.*.platform", ()),
        ("services.*.ports.*.app_protocol", ()),
        ("services.*.ports.*.host_ip", ()),
        ("services.*.ports.*.mode", ()),
        ("services.*.ports.*.name", ()),
        ("services.*.ports.*.protocol", ()),
        ("services.*.ports.*.published", ()),
        ("services.*.post_start.*.user", ()),
        ("services.*.post_start.*.working_dir", ()),
        ("services.*.pre_stop.*.user", ()),
        ("services.*.pre_stop.*.working_dir", ()),
        ("services.*.pull_refresh_after", ()),
        ("services.*.restart", ()),
        ("services.*.runtime", ()),
        ("services.*.secrets.*.gid", ()),
        ("services.*.secrets.*.target", ()),
        ("services.*.secrets.*.uid", ()),
        ("services.*.stop_signal", ()),
        ("services.*.user", ()),
        ("services.*.userns_mode", ()),
        ("services.*.uts", ()),
        ("services.*.volumes.*.bind.propagation", ()),
        ("services.*.volumes.*.consistency", ()),
        ("services.*.volumes.*.image.subpath", ()),
        ("services.*.volumes.*.source", ()),
        ("services.*.volumes.*.volume.subpath", ()),
        ("services.*.working_dir", ()),
        ("networks.*.ipam.config.*.aux_addresses.*", ()),
        ("networks.*.ipam.config.*.gateway", ()),
        ("networks.*.ipam.config.*.ip_range", ()),
        ("networks.*.ipam.config.*.subnet", ()),
        ("secrets.*.driver", ()),
    ])
});

/// Removes the empty texts that mean "not set". This follows merging, so that they also unset an earlier file's value.
pub(super) fn remove_empty_texts(tree: &mut Node) {
    walk(tree, &mut KeyPath::default());
}

/// Returns whether the node stays.
fn walk(node: &mut Node, path: &mut KeyPath) -> bool {
    let is_unset = node.as_str() == Some("") && OPTIONAL_TEXTS.get(path).is_some();
    let mut visit = |step: &str, child: &mut Node| {
        path.push(step);
        let stays = walk(child, path);
        path.pop();
        stays
    };
    match &mut node.value {
        Value::Map(map) => map.retain(|key, value| visit(key, value)),
        Value::Seq(items) => items.retain_mut(|item| visit("*", item)),
        _ => {}
    }
    !is_unset
}

/// Removes the keys without a value from a file that is merged over `base`, where `base` has a mapping or a list.
pub(super) fn remove_empty_overrides(over: &mut Node, base: &Node) {
    let Some(map) = over.as_map_mut() else { return };
    map.retain(|key, value| {
        // For a command, null restores that of the image.
        if value.directive != MergeDirective::None || matches!(key.as_str(), "command" | "entrypoint") {
            return true;
        }
        let Some(earlier) = base.get(key) else { return true };
        remove_empty_overrides(value, earlier);
        !(value.is_null() && matches!(earlier.value, Value::Map(_) | Value::Seq(_)))
    });
}
