//! Reads the first format of changes and snapshots, which is no longer written, and recognises data written by newer
//! versions.

use std::sync::Arc;

use hoist_proto::protocol::Protocol;
use hoist_toolbox::json;
use serde::{Deserialize, de::Error as _};
use serde_json::Value;

use crate::{AnyRecord, DecodeError, RecordChange, RecordKind};

/// `Put` has an object; `Remove` has a kind and an id.
#[derive(Deserialize)]
struct LegacyChange {
    op: LegacyOperation,
    object: Option<AnyRecord>,
    of: Option<RecordKind>,
    id: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum LegacyOperation {
    Put,
    Remove,
}

/// Decodes a list of changes.
pub(crate) fn changes(json: &[u8]) -> serde_json::Result<Vec<RecordChange>> {
    let changes: Vec<LegacyChange> = json::from_slice(json)?;
    let renewed = changes.into_iter().map(|change| match change {
        LegacyChange { op: LegacyOperation::Put, object: Some(object), .. } => {
            Ok(RecordChange::Put { object: upgrade_record(object) })
        }
        LegacyChange { op: LegacyOperation::Remove, of: Some(kind), id: Some(id), .. } => {
            Ok(RecordChange::Remove { kind, id })
        }
        LegacyChange { op: LegacyOperation::Put, .. } => Err(serde_json::Error::missing_field("object")),
        LegacyChange { op: LegacyOperation::Remove, .. } => Err(serde_json::Error::missing_field("of or id")),
    });
    renewed.collect()
}

/// Converts a record to the current format.
pub(crate) fn upgrade_record(mut object: AnyRecord) -> AnyRecord {
    if let AnyRecord::Task(task) = &mut object {
        Arc::make_mut(task).migrate_legacy_name();
    }
    object
}

/// Returns the error for JSON from a newer version: the cluster's record in it names a protocol version that this
/// binary does not support.
pub(crate) fn newer_version_error(what: &'static str, json: &[u8], spoken: Protocol) -> Option<DecodeError> {
    fn named(value: &Value) -> Option<u32> {
        if value["kind"] == "cluster" {
            return value["record"]["protocol"].as_u64().and_then(|number| number.try_into().ok());
        }
        match value {
            Value::Array(items) => items.iter().find_map(named),
            Value::Object(fields) => fields.values().find_map(named),
            _ => None,
        }
    }
    let needed = Protocol::new(named(&json::from_slice(json).ok()?)?);
    (needed > spoken).then_some(DecodeError::Protocol { what, needed, spoken })
}
