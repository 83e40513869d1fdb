//! Formats values as text, like Go's `%v`, and as JSON, like Go's encoder.

use std::fmt::{self, Write};

use base64::Engine;
use hoist_toolbox::unit;
use serde_json::Value as Json;

use crate::value::{MapKind, TemplateMap, TypedObject, Value};

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("<no value>"),
            Self::Nil => f.write_str("<nil>"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(value) => write!(f, "{value}"),
            Self::Float(value) => f.write_str(&float(*value)),
            Self::Str(value) => f.write_str(value),
            Self::Duration(value) => f.write_str(&unit::format_nanoseconds(*value)),
            Self::Time(value) => f.write_str(&time(value)),
            Self::Mode(value) => f.write_str(&mode(*value)),
            Self::Bytes(bytes) => spaced(f, "[", bytes.iter(), |f, byte| write!(f, "{byte}")),
            Self::List(values) => spaced(f, "[", values.iter().flat_map(|values| values.iter()), |f, value| {
                write!(f, "{}", NestedValue(value))
            }),
            Self::Map(map) => {
                // Go prints maps sorted by key.
                let mut entries: Vec<_> = map.entries.iter().collect();
                entries.sort_by_key(|(key, _)| *key);
                spaced(f, "map[", entries.into_iter(), |f, (key, value)| write!(f, "{key}:{}", NestedValue(value)))
            }
            Self::Object(object) => fmt::Display::fmt(object, f),
            Self::Method(_) => f.write_str("<function>"),
        }
    }
}

/// Writes items separated by spaces.
fn spaced<T>(
    f: &mut fmt::Formatter<'_>,
    open: &str,
    items: impl Iterator<Item = T>,
    write: impl Fn(&mut fmt::Formatter<'_>, T) -> fmt::Result,
) -> fmt::Result {
    f.write_str(open)?;
    for (index, item) in items.enumerate() {
        if index > 0 {
            f.write_str(" ")?;
        }
        write(f, item)?;
    }
    f.write_str("]")
}

/// Inside a list, a map or an object, a missing value is `<nil>`.
struct NestedValue<'a>(&'a Value);

impl fmt::Display for NestedValue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Value::Missing => f.write_str("<nil>"),
            value => write!(f, "{value}"),
        }
    }
}

/// Writes `{a b c}`, or the special form of the object's type.
impl fmt::Display for TypedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(form) = self.shape.form {
            let mut rest = form;
            while let Some((before, after)) = rest.split_once('{') {
                let (name, after) = after.split_once('}').unwrap_or((after, ""));
                write!(f, "{before}{}", self.field(name).unwrap_or_default())?;
                rest = after;
            }
            return f.write_str(rest);
        }
        f.write_char('{')?;
        for (index, value) in self.fields.iter().enumerate() {
            if index > 0 {
                f.write_char(' ')?;
            }
            write!(f, "{}", NestedValue(value))?;
        }
        f.write_char('}')
    }
}

impl Value {
    /// Converts the value to JSON. Methods become `null`, and are left out of maps.
    pub fn to_json(&self) -> Json {
        match self {
            Self::Missing | Self::Nil | Self::Method(_) | Self::List(None) => Json::Null,
            Self::Bool(value) => (*value).into(),
            Self::Int(value) | Self::Duration(value) | Self::Mode(value) => (*value).into(),
            // Go writes whole numbers without a decimal point.
            Self::Float(value) if value.fract() == 0.0 && value.abs() < 1e15 => (*value as i64).into(),
            Self::Float(value) => (*value).into(),
            Self::Str(value) | Self::Time(value) => value.clone().into(),
            Self::Bytes(bytes) if bytes.is_empty() => Json::Null,
            Self::Bytes(bytes) => base64::engine::general_purpose::STANDARD.encode(bytes.as_slice()).into(),
            Self::List(Some(values)) => values.iter().map(Self::to_json).collect(),
            Self::Map(map) => map.to_json(),
            Self::Object(object) => {
                let mut out = serde_json::Map::new();
                object.write_json(&mut out);
                out.into()
            }
        }
    }
}

impl TemplateMap {
    fn to_json(&self) -> Json {
        let entries = self.entries.iter().filter(|(_, value)| !matches!(value, Value::Method(_)));
        let mut entries: Vec<_> = entries.collect();
        match self.of {
            MapKind::Data { unset: true, .. } => return Json::Null,
            // The columns of a row keep their order.
            MapKind::Row => {}
            _ => entries.sort_by_key(|(key, _)| *key),
        }
        entries.into_iter().map(|(key, value)| (key.clone(), value.to_json())).collect()
    }
}

impl TypedObject {
    fn write_json(&self, out: &mut serde_json::Map<String, Json>) {
        for (field, value) in self.shape.fields.iter().zip(&self.fields) {
            match value {
                Value::Object(inner) if field.is_embedded => inner.write_json(out),
                value if field.is_omitted(value) => {}
                value => drop(out.insert(field.json.to_owned(), value.to_json())),
            }
        }
        out.extend(self.others.iter().map(|(name, value)| (name.clone(), value.to_json())));
    }
}

/// Formats a number like Go's `%v` of a float64: in the shortest form, with an exponent below 1e-4 and from 1e21.
fn float(value: f64) -> String {
    let exponent = if value == 0.0 { 0.0 } else { value.abs().log10().floor() };
    if (-4.0..21.0).contains(&exponent) || !value.is_finite() {
        return format!("{value}");
    }
    let text = format!("{value:e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let (sign, digits) = exponent.strip_prefix('-').map_or(('+', exponent), |digits| ('-', digits));
    format!("{mantissa}e{sign}{digits:0>2}")
}

/// Formats `2026-01-02T13:23:37.5+02:00` as `2026-01-02 13:23:37.5 +0200 +0200`. Other texts stay unchanged.
fn time(text: &str) -> String {
    let Some((date, rest)) = text.split_once('T') else { return text.to_owned() };
    let Some(zone) = rest.find(['Z', '+', '-']) else { return text.to_owned() };
    let (clock, zone) = rest.split_at(zone);
    let clock = if clock.contains('.') { clock.trim_end_matches('0').trim_end_matches('.') } else { clock };
    match zone {
        "Z" => format!("{date} {clock} +0000 UTC"),
        zone => {
            let zone = zone.replace(':', "");
            format!("{date} {clock} {zone} {zone}")
        }
    }
}

/// Formats permissions as `-rw-r--r--`.
fn mode(mode: i64) -> String {
    let bits = "rwxrwxrwx".chars().enumerate();
    let letters = bits.map(|(index, letter)| if mode & (1 << (8 - index)) == 0 { '-' } else { letter });
    std::iter::once('-').chain(letters).collect()
}
