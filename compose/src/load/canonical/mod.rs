//! Converts every short syntax to the long one, and lists to mappings where both are allowed, so that the later stages
//! only have to support one form.
//!
//! This happens to each file before merging ("merges apply to the expanded form", 03-compose-file.md), after the schema
//! has checked the types.

use std::collections::HashMap;
use std::sync::LazyLock;

mod forms;
mod lists;

use super::merge;
use super::node::{Node, SourceMark, Value};
use super::pattern::{KeyPath, PatternTable};
use super::report::LoadReport;
use forms::*;
use lists::*;

type CanonicalizeRule = fn(&mut Node, &mut CanonicalizeContext<'_>) -> Result<(), String>;

/// The rules. Each is applied to a value before its children are visited.
static CANONICALIZE_RULES: LazyLock<PatternTable<CanonicalizeRule>> = LazyLock::new(|| {
    PatternTable::new(&[
        ("include.*", include),
        ("services.*.annotations", text_mapping),
        ("services.*.blkio_config.*.*.rate", text),
        ("services.*.build", build),
        ("services.*.build.additional_contexts", text_mapping),
        ("services.*.build.args", optional_mapping),
        ("services.*.build.extra_hosts", hosts),
        ("services.*.build.labels", text_mapping),
        ("services.*.build.no_cache_filter", list),
        ("services.*.build.provenance", text),
        ("services.*.build.sbom", text),
        ("services.*.build.secrets.*", file_mount),
        ("services.*.build.ssh", ssh),
        ("services.*.command", command),
        ("services.*.configs.*", file_mount),
        ("services.*.depends_on", depends_on),
        ("services.*.deploy.labels", text_mapping),
        ("services.*.deploy.resources.reservations.devices.*", device_request),
        ("services.*.deploy.resources.reservations.devices.*.options", text_mapping),
        ("services.*.develop.watch.*.exec.command", command),
        ("services.*.develop.watch.*.exec.environment", optional_mapping),
        ("services.*.develop.watch.*.ignore", list),
        ("services.*.develop.watch.*.include", list),
        ("services.*.devices.*", device),
        ("services.*.dns", list),
        ("services.*.dns_search", list),
        ("services.*.entrypoint", command),
        ("services.*.env_file", env_files),
        ("services.*.environment", optional_mapping),
        ("services.*.expose.*", text),
        ("services.*.extends", extends),
        ("services.*.extra_hosts", hosts),
        ("services.*.gpus", gpus),
        ("services.*.gpus.*.options", text_mapping),
        ("services.*.group_add.*", text),
        ("services.*.healthcheck.test", test),
        ("services.*.label_file", list),
        ("services.*.labels", text_mapping),
        ("services.*.logging.options", text_mapping),
        ("services.*.models", model_names),
        ("services.*.networks", names),
        ("services.*.networks.*.driver_opts", text_mapping),
        ("services.*.ports", ports),
        ("services.*.post_start.*.command", command),
        ("services.*.post_start.*.environment", optional_mapping),
        ("services.*.pre_start.*.command", command),
        ("services.*.pre_start.*.environment", optional_mapping),
        ("services.*.pre_stop.*.command", command),
        ("services.*.pre_stop.*.environment", optional_mapping),
        ("services.*.secrets.*", file_mount),
        ("services.*.storage_opt", text_mapping),
        ("services.*.sysctls", text_mapping),
        ("services.*.tmpfs", list),
        ("services.*.volumes.*", mount),
        ("services.*.volumes.*.volume.labels", text_mapping),
        ("networks.*", resource),
        ("networks.*.driver_opts", text_mapping),
        ("networks.*.labels", text_mapping),
        ("volumes.*", resource),
        ("volumes.*.driver_opts", text_mapping),
        ("volumes.*.labels", text_mapping),
        ("secrets.*", resource),
        ("secrets.*.driver_opts", text_mapping),
        ("secrets.*.labels", text_mapping),
        ("configs.*", resource),
        ("configs.*.labels", text_mapping),
    ])
});

/// The information that the rules need, and the report that they add to.
struct CanonicalizeContext<'a> {
    report: &'a mut LoadReport,
    /// The path of the value to which a rule is applied.
    path: KeyPath,
    /// The number of ports so far after ranges were expanded.
    ports: usize,
    /// Without interpolation, a short syntax that contains a variable stays unchanged.
    keep_variables: bool,
}

/// Converts one file's tree to canonical form.
pub(super) fn canonical(node: &mut Node, keep_variables: bool, report: &mut LoadReport) {
    let mut context = CanonicalizeContext { report, path: KeyPath::default(), ports: 0, keep_variables };
    walk(node, &mut context);
}

fn walk(node: &mut Node, context: &mut CanonicalizeContext<'_>) {
    if let Some(rule) = CANONICALIZE_RULES.get(&context.path)
        && let Err(message) = rule(node, context)
    {
        context.report.error_at(node.mark, &context.path, message);
        return;
    }
    match &mut node.value {
        Value::Map(map) => {
            for (key, value) in map.iter_mut() {
                if context.path.is_extension(key) {
                    continue;
                }
                context.path.push(key.as_str());
                walk(value, context);
                context.path.pop();
            }
        }
        Value::Seq(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                context.path.push(index.to_string());
                walk(item, context);
                context.path.pop();
            }
            if context.path.matches("services.*.volumes") {
                warn_of_covered_mounts(items, context);
            }
            *items = merge::without_duplicates(std::mem::take(items), &context.path);
        }
        _ => {}
    }
}

/// Warns about mounts with the same target, of which only the last one has an effect.
fn warn_of_covered_mounts(mounts: &[Node], context: &mut CanonicalizeContext<'_>) {
    let mut last = HashMap::new();
    for mount in mounts.iter().rev() {
        let Some(target) = mount.get("target").and_then(Node::as_str) else { continue };
        let line = *last.entry(target).or_insert(mount.mark.line);
        if line != mount.mark.line {
            let subject = context.path.subject();
            let message = format!("{subject}: the mount at {target} on line {line} replaces this one");
            context.report.warn(Some(mount.mark), message);
        }
    }
}

/// Returns whether a text cannot be converted until its variables are known.
fn has_unresolved_variables(text: &str, context: &CanonicalizeContext<'_>) -> bool {
    context.keep_variables && text.contains('$')
}

fn entry(key: SourceMark, node: Node) -> Node {
    Node { key, ..node }
}

/// Returns a mapping with the given entries, at the position of `at`.
fn mapping<const N: usize>(at: &Node, entries: [(&str, Value); N]) -> Value {
    Value::Map(entries.into_iter().map(|(key, value)| (key.to_owned(), Node::new(value, at.mark))).collect())
}

fn set_default(node: &mut Node, key: &str, value: Value) {
    let mark = node.mark;
    if let Some(map) = node.as_map_mut()
        && map.get(key).is_none_or(Node::is_null)
    {
        map.insert(key.to_owned(), Node::new(value, mark));
    }
}

fn string(text: &str) -> Value {
    Value::String(text.to_owned())
}
