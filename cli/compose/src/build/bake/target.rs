//! Targets and their attributes.

use hoist_cli_base::failure::Failure;
use hoist_toolbox::suggest;
use indexmap::IndexMap;
use serde_json::Value;

/// The type of an attribute, which determines how it is merged with an inherited value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttributeKind {
    Text,
    Flag,
    /// A list that replaces the inherited value.
    List,
    /// A list that is appended to the inherited value.
    Growing,
    /// A map that is merged with the inherited value key by key.
    Map,
}

/// The known attributes.
const TARGET_ATTRIBUTES: [(&str, AttributeKind); 28] = [
    ("description", AttributeKind::Text),
    ("inherits", AttributeKind::List),
    ("context", AttributeKind::Text),
    ("contexts", AttributeKind::Map),
    ("dockerfile", AttributeKind::Text),
    ("dockerfile-inline", AttributeKind::Text),
    ("args", AttributeKind::Map),
    ("labels", AttributeKind::Map),
    ("annotations", AttributeKind::Growing),
    ("tags", AttributeKind::List),
    ("target", AttributeKind::Text),
    ("platforms", AttributeKind::List),
    ("cache-from", AttributeKind::Growing),
    ("cache-to", AttributeKind::List),
    ("output", AttributeKind::List),
    ("secret", AttributeKind::Growing),
    ("ssh", AttributeKind::Growing),
    ("attest", AttributeKind::Growing),
    ("entitlements", AttributeKind::Growing),
    ("no-cache", AttributeKind::Flag),
    ("no-cache-filter", AttributeKind::List),
    ("pull", AttributeKind::Flag),
    ("network", AttributeKind::Text),
    ("shm-size", AttributeKind::Text),
    ("ulimits", AttributeKind::List),
    ("extra-hosts", AttributeKind::Map),
    ("call", AttributeKind::Text),
    ("cgroup-parent", AttributeKind::Text),
];

/// Alternative spellings of attributes.
const ATTRIBUTE_ALIASES: [(&str, &str); 9] = [
    ("platform", "platforms"),
    ("tag", "tags"),
    ("outputs", "output"),
    ("secrets", "secret"),
    ("no_cache", "no-cache"),
    ("cache_from", "cache-from"),
    ("cache_to", "cache-to"),
    ("dockerfile_inline", "dockerfile-inline"),
    ("build-arg", "args"),
];

/// A target's attributes.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct BakeTarget {
    pub attributes: IndexMap<String, Value>,
}

/// Returns the canonical name of an attribute, and its type.
///
/// # Errors
/// Returns an error if the attribute is unknown.
pub fn attribute(name: &str) -> Result<(&'static str, AttributeKind), Failure> {
    let plain = ATTRIBUTE_ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, plain)| plain);
    TARGET_ATTRIBUTES.iter().find(|(known, _)| *known == plain).copied().ok_or_else(|| {
        let near = suggest::nearest(name, TARGET_ATTRIBUTES.iter().map(|(known, _)| *known));
        let hint = near.first().map(|near| format!("; did you mean {near}?")).unwrap_or_default();
        Failure::usage(format!("unknown attribute {name:?} in a target{hint}"))
    })
}

impl BakeTarget {
    /// Sets an attribute from a file.
    ///
    /// # Errors
    /// Returns an error if the attribute is unknown or the value has the wrong type.
    pub fn set(&mut self, name: &str, mut value: Value) -> Result<(), Failure> {
        let (name, kind) = attribute(name)?;
        if value.is_null() {
            return Ok(());
        }
        let fits = matches!(
            (kind, &value),
            (AttributeKind::Text, Value::String(_) | Value::Number(_) | Value::Bool(_))
                | (AttributeKind::Flag, Value::Bool(_))
                | (AttributeKind::List | AttributeKind::Growing, Value::Array(_))
                | (AttributeKind::Map, Value::Object(_))
        );
        if !fits {
            let wanted = match kind {
                AttributeKind::Text => "a string",
                AttributeKind::Flag => "true or false",
                AttributeKind::List | AttributeKind::Growing => "a list",
                AttributeKind::Map => "an object",
            };
            return Err(Failure::usage(format!(
                "{name} must be {wanted}, not {}",
                super::eval::describe_value(&value)
            )));
        }
        if let Value::Array(items) = &mut value {
            // `CONDITION ? "item" : ""` is how files leave an item out.
            items.retain(|item| item != "");
        }
        self.attributes.insert(name.to_owned(), value);
        Ok(())
    }

    /// Returns this target merged with another one, which takes precedence.
    pub fn merged_with(&self, over: &BakeTarget) -> BakeTarget {
        let mut whole = self.clone();
        for (name, value) in &over.attributes {
            let kind = attribute(name).map_or(AttributeKind::List, |(_, kind)| kind);
            match (kind, whole.attributes.get_mut(name), value) {
                (AttributeKind::Map, Some(Value::Object(below)), Value::Object(above)) => below.extend(above.clone()),
                (AttributeKind::Growing, Some(Value::Array(below)), Value::Array(above)) => {
                    let new: Vec<Value> = above.iter().filter(|item| !below.contains(item)).cloned().collect();
                    below.extend(new);
                }
                _ => drop(whole.attributes.insert(name.clone(), value.clone())),
            }
        }
        whole
    }

    /// Returns a list attribute.
    pub fn list(&self, name: &str) -> Vec<String> {
        let items = self.attributes.get(name).and_then(Value::as_array);
        items.into_iter().flatten().filter_map(entry).collect()
    }

    pub fn text(&self, name: &str) -> Option<String> {
        self.attributes.get(name).and_then(|value| super::eval::text(value).ok())
    }

    /// Returns the targets that this one builds on.
    pub fn bases(&self) -> Vec<String> {
        let places = self.pairs("contexts").into_iter().filter_map(|(_, place)| place);
        places.filter_map(|place| place.strip_prefix("target:").map(str::to_owned)).collect()
    }

    pub fn flag(&self, name: &str) -> bool {
        self.attributes.get(name).and_then(Value::as_bool).unwrap_or(false)
    }

    /// Returns the pairs of a map attribute, with `None` for null.
    pub fn pairs(&self, name: &str) -> Vec<(String, Option<String>)> {
        let map = self.attributes.get(name).and_then(Value::as_object);
        map.into_iter().flatten().map(|(key, value)| (key.clone(), super::eval::text(value).ok())).collect()
    }
}

/// Converts an element of a list to a string. `key=value,…` can also be written as an object.
fn entry(value: &Value) -> Option<String> {
    match value {
        Value::Object(map) => {
            let parts = map.iter().filter_map(|(key, value)| Some(format!("{key}={}", super::eval::text(value).ok()?)));
            Some(parts.collect::<Vec<_>>().join(","))
        }
        other => super::eval::text(other).ok().filter(|text| !text.is_empty()),
    }
}
