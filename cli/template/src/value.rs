//! The values that templates work on.

use std::{cmp::Ordering, rc::Rc};

use indexmap::IndexMap;

use crate::api::GoStruct;

/// A method of a row, such as `.Label "key"`.
pub type RowMethod = Rc<dyn Fn(&[Value]) -> Result<Value, String>>;

/// A value as templates see it.
///
/// Values are not nested more deeply than the JSON that they come from, whose parser allows 128 levels.
#[derive(Clone, Default)]
pub enum Value {
    /// No value, such as for a missing key of a map: `<no value>`.
    #[default]
    Missing,
    /// An unset pointer: `<nil>`.
    Nil,
    Bool(bool),
    Int(i64),
    Float(f64),
    Str(String),
    /// Nanoseconds, printed as `1m30s`.
    Duration(i64),
    /// A point in time as in JSON, printed as `2026-01-02 13:23:37 +0000 UTC`.
    Time(String),
    /// Permissions of a file, printed as `-rw-r--r--`.
    Mode(i64),
    /// Base64 in JSON, printed as a list of numbers, and by `printf "%s"` as text.
    Bytes(Rc<Vec<u8>>),
    /// A list; `None` is an unset one, which is `null` in JSON and `[]` in text.
    List(Option<Rc<Vec<Value>>>),
    Map(Rc<TemplateMap>),
    Object(Rc<TypedObject>),
    Method(RowMethod),
}

/// Values by name.
#[derive(Clone, Default)]
pub struct TemplateMap {
    pub entries: IndexMap<String, Value>,
    pub of: MapKind,
}

/// The meaning of a missing key in a map.
#[derive(Clone, Default)]
pub enum MapKind {
    /// A JSON object of unknown type.
    #[default]
    Json,
    /// A row of a list, which has all its fields.
    Row,
    /// Data such as labels, which may contain any key.
    Data {
        /// The value of missing keys.
        empty: Value,
        /// Whether the map itself is unset, which is `null` in JSON.
        unset: bool,
        /// Whether its keys are ports, which Docker's client cannot look up by text.
        by_port: bool,
    },
}

/// An object of a known type.
#[derive(Clone)]
pub struct TypedObject {
    pub(crate) shape: &'static GoStruct,
    /// The values in the order of the type's fields.
    pub(crate) fields: Vec<Value>,
    /// Additional fields that are not part of the type.
    pub(crate) others: IndexMap<String, Value>,
}

impl Value {
    /// Creates a list.
    pub fn list(values: Vec<Self>) -> Self {
        Self::List(Some(Rc::new(values)))
    }

    /// Creates a row of a list from its fields.
    pub fn row(fields: IndexMap<String, Self>) -> Self {
        Self::Map(Rc::new(TemplateMap { entries: fields, of: MapKind::Row }))
    }

    /// Returns whether Go treats the value as true: empty and zero values are false.
    pub fn is_true(&self) -> bool {
        match self {
            Self::Missing | Self::Nil => false,
            Self::Bool(value) => *value,
            Self::Int(value) | Self::Duration(value) | Self::Mode(value) => *value != 0,
            Self::Float(value) => *value != 0.0,
            Self::Str(value) => !value.is_empty(),
            Self::Bytes(value) => !value.is_empty(),
            Self::List(values) => values.as_ref().is_some_and(|values| !values.is_empty()),
            Self::Map(map) => !map.entries.is_empty(),
            Self::Time(_) | Self::Object(_) | Self::Method(_) => true,
        }
    }

    /// Returns the kind of value for error messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Missing | Self::Nil => "nothing",
            Self::Bool(_) => "a boolean",
            Self::Int(_) | Self::Float(_) | Self::Mode(_) => "a number",
            Self::Str(_) => "text",
            Self::Duration(_) => "a duration",
            Self::Time(_) => "a time",
            Self::Bytes(_) => "bytes",
            Self::List(_) => "a list",
            Self::Map(_) | Self::Object(_) => "an object",
            Self::Method(_) => "a function",
        }
    }

    /// Compares two values of the same kind.
    pub fn compare(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Str(a), Self::Str(b)) => Some(a.cmp(b)),
            (Self::Bool(a), Self::Bool(b)) => Some(a.cmp(b)),
            (Self::Missing | Self::Nil, Self::Missing | Self::Nil) => Some(Ordering::Equal),
            _ => match (self.as_int(), other.as_int()) {
                (Some(a), Some(b)) => Some(a.cmp(&b)),
                _ => self.as_f64()?.partial_cmp(&other.as_f64()?),
            },
        }
    }

    /// Returns the value as an integer, if it is one.
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(value) | Self::Duration(value) | Self::Mode(value) => Some(*value),
            _ => None,
        }
    }

    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Self::Float(value) => Some(*value),
            _ => self.as_int().map(|value| value as f64),
        }
    }

    /// Returns whether Go's encoder treats the value as empty, and may omit its field.
    pub(crate) fn is_empty(&self) -> bool {
        !matches!(self, Self::Time(_) | Self::Object(_)) && !self.is_true()
    }
}

impl From<serde_json::Value> for Value {
    fn from(json: serde_json::Value) -> Self {
        match json {
            serde_json::Value::Null => Self::Missing,
            serde_json::Value::Bool(value) => Self::Bool(value),
            serde_json::Value::Number(number) => match number.as_i64() {
                Some(value) => Self::Int(value),
                None => Self::Float(number.as_f64().unwrap_or(f64::NAN)),
            },
            serde_json::Value::String(text) => Self::Str(text),
            serde_json::Value::Array(values) => Self::list(values.into_iter().map(Self::from).collect()),
            serde_json::Value::Object(values) => Self::Map(Rc::new(TemplateMap {
                entries: values.into_iter().map(|(key, value)| (key, Self::from(value))).collect(),
                of: MapKind::Json,
            })),
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Str(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Str(text)
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Int(value)
    }
}
