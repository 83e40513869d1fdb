//! Applies an update of a service to its spec.
//!
//! A client reads a spec, changes a part of it, and sends all of it back. The API cannot express everything that a spec
//! contains. So the client's version is compared with the one that it was shown, and only the differences are applied.

use hoist_proto::spec::ServiceSpec;
use hoist_toolbox::json;
use serde_json::{Map, Value};

use super::service_back;
use crate::{dto::service as dto, error::ApiError};

/// Converts a client's spec without regard to the current one.
type SpecTranslator<'a> = dyn Fn(dto::ServiceSpec) -> Result<ServiceSpec, ApiError> + 'a;

/// Applies a client's changes to a spec.
///
/// # Errors
/// Returns the errors of `translate` for the parts that the client has changed.
pub(super) fn apply(
    base: &ServiceSpec,
    mut asked: dto::ServiceSpec,
    translate: &SpecTranslator<'_>,
) -> Result<ServiceSpec, ApiError> {
    let listed = std::mem::take(&mut asked.networks);
    if asked.task_template.networks.is_empty() {
        asked.task_template.networks = listed;
    }
    let mut shown = service_back::spec(base);
    name_networks(&mut shown, base);
    name_networks(&mut asked, base);
    undo_habits(&shown, &mut asked);
    let (mut shown, mut asked) = (json(&shown)?, json(&asked)?);
    drop_same(&mut shown, &mut asked);
    let after = translate(parsed(asked)?)?;
    let mode = dto::ServiceSpec { mode: service_back::spec(base).mode, ..dto::ServiceSpec::default() };
    // The current spec may contain values that a client could not have requested.
    let before = translate(parsed(shown)?).or_else(|_| translate(mode))?;
    parsed(merge(json(base)?, &json(&before)?, json(&after)?))
}

fn json(value: &impl serde::Serialize) -> Result<Value, ApiError> {
    json::to_value(&value).map_err(unreadable)
}

fn parsed<T: serde::de::DeserializeOwned>(value: Value) -> Result<T, ApiError> {
    json::from_value(&value).map_err(unreadable)
}

fn unreadable(error: serde_json::Error) -> ApiError {
    ApiError::internal(format!("cannot compare the service's spec with the requested one: {error}"))
}

/// Replaces the networks' ids by their names, so that clients may send either.
fn name_networks(spec: &mut dto::ServiceSpec, base: &ServiceSpec) {
    let known = || base.task.networks.iter().zip(&base.task.container.networks);
    for network in &mut spec.task_template.networks {
        if let Some((_, attachment)) = known().find(|(id, _)| id.as_str() == network.target) {
            network.target.clone_from(&attachment.network);
        }
    }
}

/// Reverts what Docker's client changes in every spec that it sends back: it adds the image's tag, sorts the mounts,
/// and leaves out fields that its version of the API does not have.
fn undo_habits(shown: &dto::ServiceSpec, asked: &mut dto::ServiceSpec) {
    let (shown, asked) = (&shown.task_template, &mut asked.task_template);
    if let (Some(shown), Some(asked)) = (&shown.resources, &mut asked.resources) {
        asked.swap_bytes = asked.swap_bytes.or(shown.swap_bytes);
        asked.memory_swappiness = asked.memory_swappiness.or(shown.memory_swappiness);
    }
    let (Some(shown), Some(asked)) = (&shown.container_spec, &mut asked.container_spec) else { return };
    if asked.image.strip_suffix(":latest") == Some(shown.image.as_str()) {
        asked.image.clone_from(&shown.image);
    }
    // Clients see a project's secrets and configs under their full names, and the spec has their keys in the file.
    for secret in &mut asked.secrets {
        if let Some(there) = shown.secrets.iter().find(|there| there.secret_id == secret.secret_id) {
            secret.secret_name.clone_from(&there.secret_name);
        }
    }
    for config in &mut asked.configs {
        if let Some(there) = shown.configs.iter().find(|there| there.config_id == config.config_id) {
            config.config_name.clone_from(&there.config_name);
        }
    }
    // New mounts come after the existing ones.
    let place = |target: &str| shown.mounts.iter().position(|there| there.target == target).unwrap_or(usize::MAX);
    asked.mounts.sort_by_key(|mount| place(&mount.target));
}

/// Removes the parts that are equal in both specs: they do not change, even if a new service could not have them.
fn drop_same(shown: &mut Value, asked: &mut Value) {
    const COMPARED_SPEC_PATHS: [&[&str]; 3] = [&[], &["TaskTemplate"], &["TaskTemplate", "ContainerSpec"]];
    // Keep these, because the translation of other fields depends on them.
    const ALWAYS_KEPT_FIELDS: [&str; 4] = ["Name", "Mode", "TaskTemplate", "ContainerSpec"];
    // These become one list, which would lose the entries of the one that is left out.
    const FILE_FIELDS: [&str; 2] = ["Secrets", "Configs"];
    for path in COMPARED_SPEC_PATHS {
        let (Some(shown), Some(asked)) = (object(shown, path), object(asked, path)) else { return };
        let is_equal = |key: &str| shown.get(key) == asked.get(key);
        let same = |key: &str| match FILE_FIELDS.contains(&key) {
            true => FILE_FIELDS.into_iter().all(is_equal),
            false => !ALWAYS_KEPT_FIELDS.contains(&key) && is_equal(key),
        };
        let same: Vec<String> = shown.keys().filter(|key| same(key)).cloned().collect();
        for key in same {
            shown.remove(&key);
            asked.remove(&key);
        }
    }
}

fn object<'a>(value: &'a mut Value, path: &[&str]) -> Option<&'a mut Map<String, Value>> {
    path.iter().try_fold(value, |value, key| value.get_mut(key))?.as_object_mut()
}

/// Returns `base` with the differences between `before` and `after`.
fn merge(base: Value, before: &Value, after: Value) -> Value {
    if *before == after {
        return base;
    }
    match (base, before, after) {
        // A duration is a single value.
        (Value::Object(base), Value::Object(before), Value::Object(after)) if !after.contains_key("nanos") => {
            Value::Object(merge_fields(base, before, after))
        }
        (Value::Array(base), Value::Array(before), Value::Array(after)) if base.len() == before.len() => {
            Value::Array(merge_items(&base, before, after))
        }
        (_, _, after) => after,
    }
}

fn merge_fields(
    mut base: Map<String, Value>,
    before: &Map<String, Value>,
    after: Map<String, Value>,
) -> Map<String, Value> {
    base.retain(|key, _| after.contains_key(key) || !before.contains_key(key));
    for (key, new) in after {
        match (base.remove(&key), before.get(&key)) {
            (None, Some(old)) if *old == new => {}
            (Some(there), Some(old)) => drop(base.insert(key, merge(there, old, new))),
            _ => drop(base.insert(key, new)),
        }
    }
    base
}

/// Merges lists. Entries that were shown keep their hidden fields, even if they have moved.
fn merge_items(base: &[Value], before: &[Value], after: Vec<Value>) -> Vec<Value> {
    let one = |new: Value| {
        let at = before.iter().position(|old| *old == new).or_else(|| before.iter().position(|old| is_same(old, &new)));
        match at {
            Some(at) => merge(base[at].clone(), &before[at], new),
            None => new,
        }
    };
    after.into_iter().map(one).collect()
}

/// Returns whether two entries describe the same mount, network, port or file.
fn is_same(one: &Value, other: &Value) -> bool {
    let key = ["target", "network", "container_port"].into_iter().find(|key| one.get(key).is_some());
    key.is_some_and(|key| one.get(key) == other.get(key) && one.get("protocol") == other.get("protocol"))
}
