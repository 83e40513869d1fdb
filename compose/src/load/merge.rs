//! Merges one tree over another (13-merge.md). Both are in canonical form, so that short and long syntaxes of the same
//! value match.

use std::sync::LazyLock;

use super::node::{MergeDirective, Node, NodeEntries, Value};
use super::pattern::{KeyPath, PatternTable};
use super::report::LoadReport;

/// The rule for a path at which both trees have a value.
#[derive(Debug, Clone, Copy)]
enum MergeRule {
    /// The later value replaces the earlier one.
    Replace,
    /// For lists: a later entry replaces an earlier one with the same identity.
    Unique(fn(&Node) -> String),
    /// Options belong to a driver: if the driver changes, all of them are removed.
    SameDriver,
    /// For mappings of lists: the lists are concatenated.
    JoinValues,
}

static MERGE_RULES: LazyLock<PatternTable<MergeRule>> = LazyLock::new(|| {
    PatternTable::new(&[
        ("services.*.command", MergeRule::Replace),
        ("services.*.entrypoint", MergeRule::Replace),
        ("services.*.healthcheck.test", MergeRule::Replace),
        ("services.*.pre_start.*.command", MergeRule::Replace),
        ("services.*.ulimits.*", MergeRule::Replace),
        ("services.*.build.ulimits.*", MergeRule::Replace),
        ("services.*.logging", MergeRule::SameDriver),
        ("services.*.ports", MergeRule::Unique(port_identity)),
        ("services.*.volumes", MergeRule::Unique(target_identity)),
        ("services.*.devices", MergeRule::Unique(target_identity)),
        ("services.*.secrets", MergeRule::Unique(secret_identity)),
        ("services.*.configs", MergeRule::Unique(config_identity)),
        ("services.*.build.secrets", MergeRule::Unique(target_identity)),
        ("services.*.blkio_config.*", MergeRule::Unique(path_identity)),
        ("services.*.extra_hosts", MergeRule::JoinValues),
        ("services.*.build.extra_hosts", MergeRule::JoinValues),
        ("services.*.cap_add", MergeRule::Unique(content_identity)),
        ("services.*.cap_drop", MergeRule::Unique(content_identity)),
        ("services.*.deploy.placement.constraints", MergeRule::Unique(content_identity)),
        ("services.*.deploy.placement.preferences", MergeRule::Unique(content_identity)),
        ("services.*.device_cgroup_rules", MergeRule::Unique(content_identity)),
        ("services.*.dns", MergeRule::Unique(content_identity)),
        ("services.*.dns_opt", MergeRule::Unique(content_identity)),
        ("services.*.dns_search", MergeRule::Unique(content_identity)),
        ("services.*.expose", MergeRule::Unique(content_identity)),
        ("services.*.external_links", MergeRule::Unique(content_identity)),
        ("services.*.group_add", MergeRule::Unique(content_identity)),
        ("services.*.links", MergeRule::Unique(content_identity)),
        ("services.*.profiles", MergeRule::Unique(content_identity)),
        ("services.*.security_opt", MergeRule::Unique(content_identity)),
        ("services.*.tmpfs", MergeRule::Unique(tmpfs_identity)),
        ("services.*.volumes_from", MergeRule::Unique(content_identity)),
        ("services.*.networks.*.aliases", MergeRule::Unique(content_identity)),
        ("services.*.networks.*.link_local_ips", MergeRule::Unique(content_identity)),
        ("services.*.build.tags", MergeRule::Unique(content_identity)),
        ("services.*.build.platforms", MergeRule::Unique(content_identity)),
        ("networks.*.ipam.config", MergeRule::Unique(subnet_identity)),
    ])
});

/// Merges `over` into `base`. If two values cannot be merged, reports an error and uses the value from `over`.
pub(super) fn merge(base: Node, over: Node, report: &mut LoadReport) -> Node {
    merge_at(base, over, &mut KeyPath::default(), report)
}

/// Merges one service over another. The rules need its name to build its path.
pub(super) fn merge_service(name: &str, base: Node, over: Node, report: &mut LoadReport) -> Node {
    let mut path = KeyPath::default();
    path.push("services");
    path.push(name);
    merge_at(base, over, &mut path, report)
}

/// Returns the items of a list; if they have an identity, only the last one with each identity.
pub(super) fn without_duplicates(items: Vec<Node>, path: &KeyPath) -> Vec<Node> {
    match MERGE_RULES.get(path) {
        Some(MergeRule::Unique(identity)) => {
            let (reset, items): (Vec<Node>, Vec<Node>) =
                items.into_iter().partition(|item| item.directive == MergeDirective::Reset);
            let mut items = unique(items.into_iter(), identity);
            items.extend(reset);
            items
        }
        _ => items,
    }
}

/// Removes the values marked with `!reset` from a tree that is not merged over another one.
pub(super) fn strip_resets(node: &mut Node) {
    node.directive = MergeDirective::None;
    match &mut node.value {
        Value::Map(map) => {
            map.retain(|_, value| value.directive != MergeDirective::Reset);
            map.values_mut().for_each(strip_resets);
        }
        Value::Seq(items) => {
            items.retain(|item| item.directive != MergeDirective::Reset);
            items.iter_mut().for_each(strip_resets);
        }
        _ => {}
    }
}

fn merge_at(base: Node, over: Node, path: &mut KeyPath, report: &mut LoadReport) -> Node {
    if over.directive == MergeDirective::Override {
        return Node { directive: MergeDirective::None, ..over };
    }
    let rule = MERGE_RULES.get(path);
    if matches!(rule, Some(MergeRule::Replace)) {
        return over;
    }
    if over.is_null() && matches!(base.value, Value::Map(_) | Value::Seq(_)) {
        return base;
    }
    let (mark, key) = (over.mark, over.key);
    match (base.value, over.value) {
        (Value::Map(base), Value::Map(over)) => {
            let other_driver = matches!(rule, Some(MergeRule::SameDriver))
                && matches!((base.get("driver"), over.get("driver")), (Some(a), Some(b)) if a != b);
            let merged = match (other_driver, rule) {
                (true, _) => over,
                (_, Some(MergeRule::JoinValues)) => join_values(base, over),
                _ => merge_mappings(base, over, path, report),
            };
            Node { key, ..Node::new(Value::Map(merged), mark) }
        }
        (Value::Seq(base), Value::Seq(over)) => {
            let merged = match rule {
                Some(MergeRule::Unique(identity)) => unique(base.into_iter().chain(over), identity),
                _ => base.into_iter().chain(over).filter(|item| item.directive != MergeDirective::Reset).collect(),
            };
            Node { key, ..Node::new(Value::Seq(merged), mark) }
        }
        (base_value @ (Value::Map(_) | Value::Seq(_)), over_value) => {
            let base = Node::new(base_value, base.mark);
            let over = Node { key, ..Node::new(over_value, mark) };
            report.error_at(mark, path, format_args!("{} cannot be merged with {}", over.kind(), base.kind()));
            over
        }
        (_, value) => Node {
            value,
            mark,
            key,
            directive: MergeDirective::None,
            interpolated: over.interpolated,
            waiting: over.waiting,
        },
    }
}

fn merge_mappings(
    mut base: NodeEntries,
    over: NodeEntries,
    path: &mut KeyPath,
    report: &mut LoadReport,
) -> NodeEntries {
    for (key, value) in over {
        if value.directive == MergeDirective::Reset {
            base.shift_remove(&key);
            continue;
        }
        let merged = match base.swap_remove_entry(&key) {
            Some((_, present)) if !path.is_extension(&key) => {
                path.push(key.as_str());
                let merged = merge_at(present, value, path, report);
                path.pop();
                merged
            }
            _ => value,
        };
        base.insert(key, merged);
    }
    base
}

fn join_values(mut base: NodeEntries, over: NodeEntries) -> NodeEntries {
    for (key, value) in over {
        if value.directive == MergeDirective::Reset {
            base.shift_remove(&key);
            continue;
        }
        match (base.get_mut(&key).map(|present| &mut present.value), value.value) {
            (Some(Value::Seq(present)), Value::Seq(more)) => {
                let all = std::mem::take(present).into_iter().chain(more);
                *present = unique(all, content_identity);
            }
            (_, other) => {
                base.insert(key, Node::new(other, value.mark));
            }
        }
    }
    base
}

/// Returns the items in order; a later one replaces an earlier one with the same identity.
fn unique(items: impl Iterator<Item = Node>, identity: fn(&Node) -> String) -> Vec<Node> {
    let mut unique = NodeEntries::new();
    for item in items {
        let identity = identity(&item);
        if item.directive == MergeDirective::Reset {
            unique.shift_remove(&identity);
        } else {
            unique.insert(identity, item);
        }
    }
    unique.into_values().collect()
}

fn field(node: &Node, name: &str) -> Option<String> {
    node.get(name).and_then(Node::text)
}

fn content_identity(node: &Node) -> String {
    node.to_json().to_string()
}

/// Returns the path without its options.
fn tmpfs_identity(node: &Node) -> String {
    let text = node.text().unwrap_or_default();
    path_key(text.split(':').next().unwrap_or_default())
}

fn port_identity(node: &Node) -> String {
    let part = |name, default: &str| field(node, name).unwrap_or_else(|| default.to_owned());
    match node.as_map() {
        Some(_) => format!(
            "{}:{}:{}/{}",
            part("host_ip", "0.0.0.0"),
            part("published", ""),
            part("target", ""),
            part("protocol", "tcp")
        ),
        None => content_identity(node),
    }
}

fn target_identity(node: &Node) -> String {
    let path = field(node, "target").or_else(|| field(node, "source"));
    path.map_or_else(|| content_identity(node), |path| path_key(&path))
}

/// Returns the same text for all spellings of a path, such as `/data` and `/data/`.
fn path_key(path: &str) -> String {
    super::paths::clean(path.as_ref()).to_string_lossy().into_owned()
}

fn secret_identity(node: &Node) -> String {
    file_identity(node, "/run/secrets/")
}

fn config_identity(node: &Node) -> String {
    file_identity(node, "/")
}

fn file_identity(node: &Node, directory: &str) -> String {
    match field(node, "target").or_else(|| field(node, "source")) {
        Some(target) if target.starts_with('/') => target,
        Some(target) => format!("{directory}{target}"),
        None => content_identity(node),
    }
}

fn path_identity(node: &Node) -> String {
    field(node, "path").unwrap_or_else(|| content_identity(node))
}

fn subnet_identity(node: &Node) -> String {
    field(node, "subnet").unwrap_or_else(|| content_identity(node))
}
