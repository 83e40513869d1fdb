use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::Map;

/// The keys that begin with `x-`, kept as they are written (11-extension.md). Any other key is an error when this is
/// read, so that a model in JSON cannot contain keys that would be ignored.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(transparent)]
pub struct ExtensionFields(pub Map<Value>);

impl ExtensionFields {
    /// Returns whether there are no extension fields.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the extension of that name, which includes its `x-`.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name)
    }
}

impl<'de> Deserialize<'de> for ExtensionFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let map = Map::<Value>::deserialize(deserializer)?;
        match map.keys().find(|key| !key.starts_with("x-")) {
            Some(key) => Err(serde::de::Error::custom(format_args!("unknown key \"{key}\""))),
            None => Ok(ExtensionFields(map)),
        }
    }
}
