//! Reads `x-hoist-move` and `x-hoist-backup`, which are another spelling of labels.

use std::collections::BTreeMap;

use hoist_proto::spec::{BackupPolicy, VolumeMove, VolumeSpec};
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
        if value.get("to").is_none() {
            return Err(error(BACKUP, "expected a mapping such as {to: offsite, cron: \"0 3 * * *\"}".into()));
        }
        flatten(BackupPolicy::LABEL_PREFIX.trim_end_matches('.'), value, &mut labels)
            .map_err(|why| error(BACKUP, why))?;
    }
    VolumeMove::is_on_drain(&labels).map_err(|why| error(MOVE, why.to_string()))?;
    BackupPolicy::of_labels(&labels).map_err(|why| error(BACKUP, why))?;
    Ok(labels)
}

fn flatten(key: &str, value: &Value, labels: &mut BTreeMap<String, String>) -> Result<(), String> {
    if let Some(entries) = value.as_object() {
        return entries.iter().try_for_each(|(inner, value)| flatten(&format!("{key}.{inner}"), value, labels));
    }
    labels.insert(
        key.to_owned(),
        scalar_text(value).ok_or_else(|| format!("invalid value {value}: expected a text or a number"))?,
    );
    Ok(())
}
