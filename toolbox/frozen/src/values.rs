//! A record as the set of its values, each written as `POINTER = VALUE`.

use std::collections::BTreeSet;

use serde_json::Value;

/// Returns the values of a record. `null` and empty collections hold none.
pub(crate) fn values_of(record: &Value) -> BTreeSet<String> {
    values_below("", record)
}

fn values_below(pointer: &str, value: &Value) -> BTreeSet<String> {
    match value {
        Value::Null | Value::Array(_) | Value::Object(_) => {
            children(value).into_iter().flat_map(|(key, child)| values_below(&join(pointer, &key), child)).collect()
        }
        _ => BTreeSet::from([format!("{pointer} = {value}")]),
    }
}

fn children(value: &Value) -> Vec<(String, &Value)> {
    match value {
        Value::Array(items) => items.iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect(),
        Value::Object(fields) => fields.iter().map(|(key, field)| (key.clone(), field)).collect(),
        _ => Vec::new(),
    }
}

fn join(pointer: &str, key: &str) -> String {
    format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"))
}

/// Removes the fields below `pointer` that have only known values, as far as the record stays readable without them.
pub(crate) fn remove_known(
    record: &mut Value,
    pointer: &str,
    known: &BTreeSet<String>,
    is_readable: &dyn Fn(&Value) -> bool,
) {
    let Some(parent) = record.pointer(pointer).cloned() else { return };
    for (key, child) in children(&parent) {
        let child_pointer = join(pointer, &key);
        let mut smaller = record.clone();
        if let Some(Value::Object(fields)) = smaller.pointer_mut(pointer) {
            fields.shift_remove(&key);
        }

        if parent.is_object() && values_below(&child_pointer, child).is_subset(known) && is_readable(&smaller) {
            *record = smaller;
        } else {
            remove_known(record, &child_pointer, known, is_readable);
        }
    }
}
