//! Describes how two states of a project differ.
//!
//! Any variable, command, label or option may contain a password. So only images, numbers of replicas and the names of things
//! are shown, and a setting that is added to Hoist later is named without its value.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::{
    label,
    spec::{ContainerSpec, FileMount, Route, ServiceMode, ServiceSpec, TaskSpec},
};
use serde_json::Value;

use super::key;
use crate::hash::spec_hash;

const SHORT_IMAGE_ID: usize = 12;
/// The fields of a container that have lines of their own, or that depend on the command and not on the file.
const UNLISTED_FIELDS: [&str; 7] = ["fence", "image", "env", "labels", "files", "mounts", "pull"];

pub(super) fn by_name(services: &[ServiceSpec]) -> BTreeMap<&str, &ServiceSpec> {
    services.iter().map(|spec| (spec.name.as_str(), spec)).collect()
}

/// Returns the most important change of each service that differs.
pub(super) fn changes(before: &[ServiceSpec], after: &[ServiceSpec]) -> Vec<String> {
    describe_services(before, after, |old, new| Vec::from_iter(change(old, new)))
}

/// Returns a line for each setting that differs.
pub(crate) fn differences(before: &[ServiceSpec], after: &[ServiceSpec]) -> Vec<String> {
    describe_services(before, after, service_differences)
}

/// Returns the names of the services that are new or have changed.
pub(super) fn changed_services(before: &[ServiceSpec], after: &[ServiceSpec]) -> BTreeSet<String> {
    let before = by_name(before);
    let is_changed = |new: &&ServiceSpec| before.get(new.name.as_str()).is_none_or(|old| change(old, new).is_some());
    after.iter().filter(is_changed).map(|spec| spec.name.clone()).collect()
}

/// Whether a service that exists in both states needs new tasks.
pub(super) fn replaces_tasks(before: &[ServiceSpec], after: &[ServiceSpec]) -> bool {
    let before = by_name(before);
    after.iter().any(|new| before.get(new.name.as_str()).is_some_and(|old| spec_hash(old) != spec_hash(new)))
}

fn describe_services(
    before: &[ServiceSpec],
    after: &[ServiceSpec],
    describe: impl Fn(&ServiceSpec, &ServiceSpec) -> Vec<String>,
) -> Vec<String> {
    let mut before = by_name(before);
    let mut lines = Vec::new();
    for new in after {
        let found = before.remove(new.name.as_str()).map_or_else(|| vec!["added".to_owned()], |old| describe(old, new));
        lines.extend(found.into_iter().map(|line| format!("{}: {line}", key(new))));
    }

    lines.extend(before.into_values().map(|old| format!("{}: removed", key(old))));
    lines
}

fn change(old: &ServiceSpec, new: &ServiceSpec) -> Option<String> {
    if old.task.container.image != new.task.container.image {
        return Some(format!("image {}", new.task.container.image));
    }

    let word = if has_other_image_id(&old.task, &new.task) {
        "image"
    } else if !old.task.mount_images.keys().eq(new.task.mount_images.keys()) {
        "files"
    } else if spec_hash(old) != spec_hash(new) {
        "settings"
    } else if old.routes != new.routes {
        "routes"
    } else if is_scaled(old, new) {
        "replicas"
    } else if old.follow != new.follow || has_other_scaling(old, new) {
        "settings"
    } else {
        return None;
    };
    Some(word.to_owned())
}

fn has_other_image_id(old: &TaskSpec, new: &TaskSpec) -> bool {
    old.image.as_ref().zip(new.image.as_ref()).is_some_and(|(old, new)| old.id != new.id)
}

fn is_scaled(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.mode != new.mode && new.autoscale.is_none() && new.sleep_after.is_none()
}

fn has_other_scaling(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.autoscale != new.autoscale || old.sleep_after != new.sleep_after
}

/// Returns a line for each setting of one service that differs.
pub(crate) fn service_differences(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    let mut lines = Vec::new();
    if old.task.container.image != new.task.container.image || has_other_image_id(&old.task, &new.task) {
        lines.push(format!("image {} -> {}", image(&old.task), image(&new.task)));
    }
    if is_scaled(old, new) {
        lines.push(format!("replicas {} -> {}", replicas(old.mode), replicas(new.mode)));
    }

    lines.extend(container_differences(&old.task.container, &new.task.container));
    lines.extend(entries("service label", [&old.labels, &new.labels].map(users_labels)));
    lines.extend(route_differences(&old.routes, &new.routes));

    let dependencies = |spec: &ServiceSpec| {
        spec.depends_on.iter().map(|on| (on.service.clone(), (on.condition, on.required, on.restart))).collect()
    };
    lines.extend(entries("dependency", [old, new].map(dependencies)));

    let settings = [
        ("placement", old.task.placement != new.task.placement),
        ("restart_policy", old.task.restart != new.task.restart),
        // An automatic update sets its own.
        ("update_config", old.update != new.update && new.follow.is_none()),
        ("rollback_config", old.rollback != new.rollback),
        ("endpoint_mode", old.endpoint_mode != new.endpoint_mode),
        ("queue settings", old.task.queue != new.task.queue),
        ("x-hoist-update", old.follow != new.follow),
        ("x-hoist-scale", has_other_scaling(old, new)),
    ];
    lines.extend(settings.iter().filter(|(_, differs)| *differs).map(|(name, _)| format!("{name} changed")));
    lines
}

fn container_differences(old: &ContainerSpec, new: &ContainerSpec) -> Vec<String> {
    let both = [old, new];
    let mounts = both.map(|spec| spec.mounts.iter().map(|mount| (mount.target.clone(), mount)).collect());

    let mut lines = entries("environment", both.map(variables));
    lines.extend(entries("secret", both.map(|spec| files(spec, true))));
    lines.extend(entries("config", both.map(|spec| files(spec, false))));
    lines.extend(entries("mount", mounts));
    lines.extend(entries("label", both.map(|spec| users_labels(&spec.labels))));

    let mut fields = changed_fields(both.map(|spec| serde_json::to_value(spec).unwrap_or_default()));
    fields.retain(|field| !UNLISTED_FIELDS.contains(&field.as_str()));
    lines.extend(fields.iter().map(|field| format!("{field} changed")));
    lines
}

fn route_differences(old: &[Route], new: &[Route]) -> Vec<String> {
    let mut before: BTreeMap<String, &Route> = old.iter().map(|route| (route.address(), route)).collect();
    let mut lines = Vec::new();
    for route in new {
        let address = route.address();
        let Some(earlier) = before.remove(&address) else {
            lines.push(format!("route {address} added"));
            continue;
        };

        let fields = changed_fields([earlier, route].map(|route| serde_json::to_value(route).unwrap_or_default()));
        lines.extend(fields.iter().map(|field| format!("{field} of route {address} changed")));
    }

    lines.extend(before.keys().map(|address| format!("route {address} removed")));
    lines
}

/// Names the entries that were added, changed or removed.
fn entries<T: PartialEq>(kind: &str, [old, new]: [BTreeMap<String, T>; 2]) -> Vec<String> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let describe = |name: &String| match (old.get(name), new.get(name)) {
        (None, _) => Some(format!("{kind} {name} added")),
        (_, None) => Some(format!("{kind} {name} removed")),
        (before, after) => (before != after).then(|| format!("{kind} {name} changed")),
    };
    names.into_iter().filter_map(describe).collect()
}

fn changed_fields([old, new]: [Value; 2]) -> BTreeSet<String> {
    let fields = [&old, &new].into_iter().filter_map(Value::as_object).flat_map(|object| object.keys());
    fields.filter(|field| old.get(field) != new.get(field)).cloned().collect()
}

fn variables(spec: &ContainerSpec) -> BTreeMap<String, &String> {
    spec.env.iter().map(|entry| (entry.split('=').next().unwrap_or_default().to_owned(), entry)).collect()
}

fn files(spec: &ContainerSpec, secret: bool) -> BTreeMap<String, &FileMount> {
    spec.files.iter().filter(|file| file.secret == secret).map(|file| (file.source.clone(), file)).collect()
}

fn users_labels(labels: &BTreeMap<String, String>) -> BTreeMap<String, &String> {
    let is_generated = |name: &str| {
        name.starts_with("com.docker.compose.") || [label::COMPOSE_2_CONFIG_HASH, label::STACK_IMAGE].contains(&name)
    };
    labels.iter().filter(|(name, _)| !is_generated(name)).map(|(name, value)| (name.clone(), value)).collect()
}

fn image(task: &TaskSpec) -> String {
    let name = &task.container.image;
    match &task.image {
        Some(image) => format!("{name} ({:.SHORT_IMAGE_ID$})", image.id.trim_start_matches("sha256:")),
        None => name.clone(),
    }
}

fn replicas(mode: ServiceMode) -> String {
    match mode {
        ServiceMode::Replicated { replicas } => replicas.to_string(),
        ServiceMode::ReplicatedJob { total_completions, .. } => format!("{total_completions} (job)"),
        ServiceMode::Global => "global".to_owned(),
        ServiceMode::GlobalJob => "global (job)".to_owned(),
    }
}
