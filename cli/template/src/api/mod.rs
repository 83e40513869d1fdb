//! The types of Docker's API for templates: all fields of the objects that can be inspected.
//!
//! They are defined in the `.types` files beside this one. A line without indentation names a type; the lines below it
//! are its fields, in the order in which Docker's client prints them:
//!
//! - `Name type`, or `Name=json type` if the name in JSON differs, even if only in case;
//! - a `?` after the name: JSON omits the field if it is empty;
//! - `+ Type`: the fields of that type are also fields of this one, and `.Type` contains all of them;
//! - after the name of a type: the form in which it is printed, if it has a special one.
//!
//! `*` marks a value that may be unset, `[]` a list, `[2]` two values, `{}` a map with text keys, and `{port}` a map
//! with ports as keys.

use std::{collections::HashMap, rc::Rc, sync::LazyLock};

use base64::Engine;
use serde_json::Value as Json;

use crate::value::{MapKind, TemplateMap, TypedObject, Value};

/// The definitions as text.
const TYPE_DEFINITIONS: [&str; 6] = [
    include_str!("container.types"),
    include_str!("image.types"),
    include_str!("network.types"),
    include_str!("cluster.types"),
    include_str!("system.types"),
    include_str!("client.types"),
];

static API_STRUCTS: LazyLock<HashMap<&'static str, GoStruct>> = LazyLock::new(|| {
    let types = TYPE_DEFINITIONS.iter().flat_map(|text| text.split("\n\n"));
    types.map(|text| GoStruct::parse(text.trim_end())).map(|shape| (shape.name, shape)).collect()
});

/// A kind of object that a command displays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiObjectKind {
    Container,
    Image,
    Network,
    Volume,
    Service,
    Task,
    Node,
    Secret,
    Config,
    Plugin,
    /// A connection to a daemon, as shown by `context inspect`.
    Context,
    /// The output of `info`.
    Info,
    /// The output of `version`.
    Version,
    /// A line of `events`.
    Event,
    /// An object without a type in the API.
    Other,
}

impl ApiObjectKind {
    /// Every kind that has a type.
    pub const TYPED_KINDS: [Self; 14] = [
        Self::Container,
        Self::Image,
        Self::Network,
        Self::Volume,
        Self::Service,
        Self::Task,
        Self::Node,
        Self::Secret,
        Self::Config,
        Self::Plugin,
        Self::Context,
        Self::Info,
        Self::Version,
        Self::Event,
    ];
}

/// Converts an object for templates: fields that are missing in the JSON are empty.
pub fn value(kind: ApiObjectKind, object: Json) -> Value {
    match API_STRUCTS.get(format!("{kind:?}").as_str()) {
        Some(shape) => shape.value(object),
        None => Value::from(object),
    }
}

/// A type and its fields.
#[derive(Debug)]
pub(crate) struct GoStruct {
    pub(crate) name: &'static str,
    /// The form in which a value is printed, such as `{Name}={Soft}`.
    pub(crate) form: Option<&'static str>,
    pub(crate) fields: Vec<GoField>,
}

#[derive(Debug)]
pub(crate) struct GoField {
    /// The name in Go's type.
    pub(crate) name: &'static str,
    pub(crate) json: &'static str,
    pub(crate) is_embedded: bool,
    may_be_left_out: bool,
    of: GoType,
}

#[derive(Debug)]
enum GoType {
    Text,
    Bool,
    Int,
    Float,
    Duration,
    Time,
    Mode,
    Bytes,
    /// Any JSON value.
    Any,
    Shape(&'static str),
    /// A value that may be unset.
    Pointer(Box<GoType>),
    List(Box<GoType>),
    Pair(Box<GoType>),
    Map {
        by_port: bool,
        of: Box<GoType>,
    },
}

impl GoStruct {
    fn parse(text: &'static str) -> Self {
        let mut lines = text.lines();
        let head = lines.next().unwrap_or_default();
        let (name, form) = head.split_once(' ').map_or((head, None), |(name, form)| (name, Some(form)));
        Self { name, form, fields: lines.filter_map(GoField::parse).collect() }
    }

    /// Converts JSON to a value of this type; anything but an object is kept as it is.
    fn value(&'static self, json: Json) -> Value {
        let mut entries = match json {
            Json::Object(entries) => entries,
            Json::Null => serde_json::Map::new(),
            other => return Value::from(other),
        };
        let mut object = self.take(&mut entries);
        object.others = entries.into_iter().map(|(name, value)| (name, Value::from(value))).collect();
        Value::Object(Rc::new(object))
    }

    /// Moves this type's fields out of an object.
    fn take(&'static self, entries: &mut serde_json::Map<String, Json>) -> TypedObject {
        let field = |field: &'static GoField| {
            if field.is_embedded
                && let GoType::Shape(name) = &field.of
                && let Some(shape) = API_STRUCTS.get(name)
            {
                return Value::Object(Rc::new(shape.take(entries)));
            }
            let json = entries.shift_remove(field.json).or_else(|| {
                // Ignore case, as Go's decoder does.
                let name = entries.keys().find(|name| name.eq_ignore_ascii_case(field.json))?.clone();
                entries.shift_remove(&name)
            });
            field.of.value(json.unwrap_or_default())
        };
        TypedObject { shape: self, fields: self.fields.iter().map(field).collect(), others: Default::default() }
    }
}

impl GoField {
    fn parse(line: &'static str) -> Option<Self> {
        let (name, of) = line.trim().split_once(' ')?;
        if name == "+" {
            return Some(Self { name: of, json: "", is_embedded: true, may_be_left_out: false, of: GoType::Shape(of) });
        }
        let (name, may_be_left_out) = name.strip_suffix('?').map_or((name, false), |name| (name, true));
        let (name, json) = name.split_once('=').unwrap_or((name, name));
        Some(Self { name, json, is_embedded: false, may_be_left_out, of: GoType::parse(of) })
    }

    /// Returns whether JSON omits the field if it has this value.
    pub(crate) fn is_omitted(&self, value: &Value) -> bool {
        self.may_be_left_out
            && match self.of {
                GoType::Pointer(_) => matches!(value, Value::Nil),
                _ => value.is_empty(),
            }
    }
}

impl GoType {
    fn parse(text: &'static str) -> Self {
        let inner = |prefix: &str| text.strip_prefix(prefix).map(|rest| Box::new(Self::parse(rest)));
        if let Some(of) = inner("*") {
            return Self::Pointer(of);
        }
        if let Some(of) = inner("[]") {
            return Self::List(of);
        }
        if let Some(of) = inner("[2]") {
            return Self::Pair(of);
        }
        if let Some(of) = inner("{}") {
            return Self::Map { by_port: false, of };
        }
        if let Some(of) = inner("{port}") {
            return Self::Map { by_port: true, of };
        }
        match text {
            "text" => Self::Text,
            "bool" => Self::Bool,
            "int" => Self::Int,
            "float" => Self::Float,
            "duration" => Self::Duration,
            "time" => Self::Time,
            "mode" => Self::Mode,
            "bytes" => Self::Bytes,
            "any" => Self::Any,
            name => Self::Shape(name),
        }
    }

    /// Converts JSON to a value of this type; `null` becomes the empty value. Values of another type are kept as they
    /// are.
    fn value(&self, json: Json) -> Value {
        match (self, json) {
            (Self::Pointer(_), Json::Null) => Value::Nil,
            (Self::Pointer(of), json) => of.value(json),
            (Self::Shape(name), json) => match API_STRUCTS.get(name) {
                Some(shape) => shape.value(json),
                None => Value::from(json),
            },
            (Self::Text, Json::Null) => Value::Str(String::new()),
            (Self::Bool, Json::Null) => Value::Bool(false),
            (Self::Int, Json::Null) => Value::Int(0),
            (Self::Float, Json::Null) => Value::Float(0.0),
            (Self::Duration, Json::Null) => Value::Duration(0),
            (Self::Mode, Json::Null) => Value::Mode(0),
            (Self::Time, Json::Null) => Value::Time("0001-01-01T00:00:00Z".to_owned()),
            (Self::Bytes, Json::Null) => Value::Bytes(Rc::default()),
            (Self::List(_), Json::Null) => Value::List(None),
            (Self::Pair(of), Json::Null) => Value::list(vec![of.value(Json::Null), of.value(Json::Null)]),
            (Self::Time, Json::String(text)) => Value::Time(text),
            (Self::Bytes, Json::String(text)) => match base64::engine::general_purpose::STANDARD.decode(&text) {
                Ok(bytes) => Value::Bytes(Rc::new(bytes)),
                Err(_) => Value::Str(text),
            },
            (Self::Duration, Json::Number(number)) if number.is_i64() => {
                Value::Duration(number.as_i64().unwrap_or_default())
            }
            (Self::Mode, Json::Number(number)) if number.is_i64() => Value::Mode(number.as_i64().unwrap_or_default()),
            (Self::List(of) | Self::Pair(of), Json::Array(values)) => {
                Value::list(values.into_iter().map(|value| of.value(value)).collect())
            }
            (Self::Map { by_port, of }, json @ (Json::Null | Json::Object(_))) => {
                let unset = json.is_null();
                let entries = if let Json::Object(entries) = json { entries } else { serde_json::Map::new() };
                Value::Map(Rc::new(TemplateMap {
                    entries: entries.into_iter().map(|(key, value)| (key, of.value(value))).collect(),
                    of: MapKind::Data { empty: of.value(Json::Null), unset, by_port: *by_port },
                }))
            }
            (_, json) => Value::from(json),
        }
    }
}

impl TypedObject {
    /// Returns a field by its name in Go.
    pub(crate) fn field(&self, name: &str) -> Option<Value> {
        let own = self.shape.fields.iter().zip(&self.fields);
        let direct = own.clone().find(|(field, _)| field.name == name).map(|(_, value)| value.clone());
        let promoted = || own.clone().find_map(|(field, value)| embedded(field, value)?.field(name));
        direct.or_else(promoted).or_else(|| self.others.get(name).cloned())
    }

    /// Returns a field by its name in Go or JSON, ignoring case.
    pub(crate) fn field_of_any_name(&self, name: &str) -> Option<Value> {
        let own = self.shape.fields.iter().zip(&self.fields);
        let is_meant = |field: &GoField| field.name.eq_ignore_ascii_case(name) || field.json.eq_ignore_ascii_case(name);
        let other = || self.others.iter().find(|(other, _)| other.eq_ignore_ascii_case(name));
        self.field(name)
            .or_else(|| own.clone().find(|(field, _)| is_meant(field)).map(|(_, value)| value.clone()))
            .or_else(|| own.clone().find_map(|(field, value)| embedded(field, value)?.field_of_any_name(name)))
            .or_else(|| other().map(|(_, value)| value.clone()))
    }

    /// Returns the names of all fields, including those of embedded types.
    pub(crate) fn names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (field, value) in self.shape.fields.iter().zip(&self.fields) {
            match embedded(field, value) {
                Some(inner) => names.extend(inner.names()),
                None => names.push(field.name.to_owned()),
            }
        }
        names.extend(self.others.keys().cloned());
        names
    }
}

fn embedded<'a>(field: &GoField, value: &'a Value) -> Option<&'a TypedObject> {
    match value {
        Value::Object(inner) if field.is_embedded => Some(inner),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
