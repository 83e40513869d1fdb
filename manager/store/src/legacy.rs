//! Reads the first form of changes and snapshots, which is no longer written, and recognises what later programs wrote.

use std::sync::Arc;

use hoist_proto::protocol::Protocol;
use hoist_toolbox::json;
use serde::{Deserialize, de::Error as _};
use serde_json::Value;

use crate::{Change, DecodeError, Kind, Object};

/// `Put` has an object; `Remove` has a kind and an id.
#[derive(Deserialize)]
struct First {
    op: Operation,
    object: Option<Object>,
    of: Option<Kind>,
    id: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Operation {
    Put,
    Remove,
}

/// Decodes a list of changes.
pub(crate) fn changes(json: &[u8]) -> serde_json::Result<Vec<Change>> {
    let changes: Vec<First> = json::from_slice(json)?;
    let renewed = changes.into_iter().map(|change| match change {
        First { op: Operation::Put, object: Some(object), .. } => Ok(Change::Put { object: renew(object) }),
        First { op: Operation::Remove, of: Some(kind), id: Some(id), .. } => Ok(Change::Remove { kind, id }),
        First { op: Operation::Put, .. } => Err(serde_json::Error::missing_field("object")),
        First { op: Operation::Remove, .. } => Err(serde_json::Error::missing_field("of or id")),
    });
    renewed.collect()
}

/// Converts a record to the form that this program writes.
pub(crate) fn renew(mut object: Object) -> Object {
    if let Object::Task(task) = &mut object {
        Arc::make_mut(task).renew();
    }
    object
}

/// Returns the error for JSON from a later program: the cluster's record in it names a protocol version that this
/// program does not support.
pub(crate) fn later(what: &'static str, json: &[u8], spoken: Protocol) -> Option<DecodeError> {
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
