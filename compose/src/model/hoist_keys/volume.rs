//! Reads `x-hoist-move` and `x-hoist-backup`, which are another spelling of labels.

use std::collections::BTreeMap;

use hoist_proto::spec::{BackupPolicy, VolumeMove, VolumeSpec};
use hoist_toolbox::parse_bool;
use serde_json::Value;

use super::{BACKUP, KeyError, MOVE, scalar_text};

/// Returns whether a key or a label of a volume is a setting that can change without a new volume.
pub fn is_volume_setting(key: &str) -> bool {
    [MOVE, BACKUP].contains(&key) || VolumeSpec::is_setting(key)
}

/// Returns a volume's labels together with those that its two keys stand for.
///
/// # Errors
/// Returns the first mistake in either spelling.
pub fn volume_labels(
    mut labels: BTreeMap<String, String>,
    moves: Option<&Value>,
    backup: Option<&Value>,
) -> Result<BTreeMap<String, String>, KeyError> {
    let error = |key: &str, message: String| KeyError { path: vec![key.to_owned()], message };
    if let Some(value) = moves {
        labels.insert(VolumeMove::LABEL.to_owned(), scalar_text(value).unwrap_or_else(|| value.to_string()));
    }
    if let Some(value) = backup {
        add_backup_labels(value, &mut labels).map_err(|why| error(BACKUP, why))?;
    }
    VolumeMove::is_on_drain(&labels).map_err(|why| error(MOVE, why.to_string()))?;
    BackupPolicy::of_labels(&labels).map_err(|why| error(BACKUP, why))?;
    Ok(labels)
}

/// Returns a service's labels together with those of its `x-hoist-backup`, or else of its project's.
///
/// # Errors
/// Returns the first mistake in either spelling.
pub fn service_labels(
    name: &str,
    mut labels: BTreeMap<String, String>,
    own: Option<&Value>,
    of_project: Option<&Value>,
) -> Result<BTreeMap<String, String>, KeyError> {
    let error = |message: String| KeyError { path: vec![BACKUP.to_owned()], message };
    let has_labels = labels.keys().any(|label| label.starts_with(BackupPolicy::LABEL_PREFIX));
    let dumps_another = |policy: &Value| policy["dump"]["service"].as_str().is_some_and(|service| service != name);

    let policy = match (own, of_project) {
        (Some(own), _) if scalar_text(own).and_then(|text| parse_bool(&text)) == Some(false) => None,
        (Some(own), _) => Some(own.clone()),
        (None, Some(policy)) if !has_labels && is_project_policy(policy) => {
            let mut inherited = policy.as_object().cloned().unwrap_or_default();
            inherited.retain(|key, _| key != "dump" || !dumps_another(policy));
            Some(inherited.into())
        }
        (None, _) => None,
    };

    policy.iter().try_for_each(|policy| add_backup_labels(policy, &mut labels)).map_err(error)?;
    BackupPolicy::of_service(name, &labels).map_err(error)?;
    Ok(labels)
}

/// Without a target, `x-hoist-backup` at the top level can only be an anchor.
pub fn is_project_policy(value: &Value) -> bool {
    value.get("to").is_some()
}

fn add_backup_labels(policy: &Value, labels: &mut BTreeMap<String, String>) -> Result<(), String> {
    if policy.get("to").is_none() {
        return Err("expected a mapping such as {to: offsite, cron: \"0 3 * * *\"}".into());
    }
    flatten(BackupPolicy::LABEL_PREFIX.trim_end_matches('.'), policy, labels)
}

fn flatten(key: &str, value: &Value, labels: &mut BTreeMap<String, String>) -> Result<(), String> {
    if let Some(entries) = value.as_object() {
        return entries.iter().try_for_each(|(inner, value)| flatten(&format!("{key}.{inner}"), value, labels));
    }

    let text = match value.as_array().filter(|_| key.ends_with(".exclude")) {
        Some(paths) => paths.iter().map(scalar_text).collect::<Option<Vec<_>>>().map(|paths| paths.join(",")),
        None => scalar_text(value),
    };
    labels.insert(key.to_owned(), text.ok_or_else(|| format!("invalid value {value}: expected a text or a number"))?);
    Ok(())
}
