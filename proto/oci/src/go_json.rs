//! Rewrites JSON to what Go's decoder makes of it, so that an image means the same to Hoist as to other engines.
//!
//! Go matches the names of fields in any case, applies repeated ones in order, and accepts `null` everywhere.

use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

/// The Go type of a value, as far as it affects decoding.
pub(crate) enum GoType {
    /// A string, number or boolean, which `null` leaves unchanged.
    Scalar,
    /// A struct with these fields. Other entries are kept as they are.
    Struct(&'static [(&'static str, GoType)]),
    /// A list of structs with these fields.
    Structs(&'static [(&'static str, GoType)]),
    Strings,
    /// A list of strings, or a single one.
    Command,
    /// A map of strings, or a set.
    Map,
}

/// JSON whose objects keep repeated names.
#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum RawJson {
    Object(#[serde(deserialize_with = "entries")] Vec<(String, RawJson)>),
    List(Vec<RawJson>),
    Other(Value),
}

fn entries<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<(String, RawJson)>, D::Error> {
    struct EntriesVisitor;

    impl<'de> Visitor<'de> for EntriesVisitor {
        type Value = Vec<(String, RawJson)>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            std::iter::from_fn(|| map.next_entry().transpose()).collect()
        }
    }

    deserializer.deserialize_map(EntriesVisitor)
}

impl RawJson {
    /// Returns the value of a variable that was `old` before this was decoded into it; `Null` is the zero value. Values
    /// of a wrong type are kept, so that reading the result reports them.
    pub(crate) fn decode(self, kind: &GoType, old: Value) -> Value {
        let object = |old: Value| if let Value::Object(map) = old { map } else { Map::new() };
        match (kind, self) {
            (GoType::Scalar, Self::Other(Value::Null)) => old,
            (GoType::Command, Self::Other(word @ Value::String(_))) => vec![word].into(),
            (GoType::Strings | GoType::Command, Self::List(items)) => {
                items.into_iter().map(Self::into_string).collect()
            }
            (GoType::Structs(fields), Self::List(items)) => {
                let decode = |item: Self| match item.decode(&GoType::Struct(fields), Value::Null) {
                    Value::Null => Map::new().into(),
                    item => item,
                };
                items.into_iter().map(decode).collect::<Vec<Value>>().into()
            }
            (GoType::Map, Self::Object(entries)) => {
                let mut map = object(old);
                map.extend(entries.into_iter().map(|(key, value)| (key, value.into_string())));
                map.into()
            }
            (GoType::Struct(fields), Self::Object(entries)) => {
                let mut map = object(old);
                for (key, value) in entries {
                    let Some((name, kind)) = fields.iter().find(|(name, _)| is_same_name(name, &key)) else {
                        map.insert(key, value.into_value());
                        continue;
                    };
                    let old = map.remove(*name).unwrap_or_default();
                    let new = Some(value.decode(kind, old)).filter(|new| !new.is_null());
                    map.extend(new.map(|new| ((*name).to_owned(), new)));
                }
                map.into()
            }
            (_, other) => other.into_value(),
        }
    }

    fn into_string(self) -> Value {
        match self {
            Self::Other(Value::Null) => "".into(),
            other => other.into_value(),
        }
    }

    fn into_value(self) -> Value {
        match self {
            Self::Object(entries) => entries.into_iter().map(|(key, value)| (key, value.into_value())).collect(),
            Self::List(items) => items.into_iter().map(Self::into_value).collect(),
            Self::Other(value) => value,
        }
    }
}

/// Compares under Unicode's case folding, in which two more characters equal ASCII letters.
fn is_same_name(field: &str, key: &str) -> bool {
    let fold = |character: char| match character {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        other => other.to_ascii_lowercase(),
    };
    field.chars().map(fold).eq(key.chars().map(fold))
}
