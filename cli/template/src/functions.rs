//! The functions that templates can call: those of text/template, and Docker's additions.

use std::cmp::Ordering;

use crate::{Value, printf::sprintf, value::MapKind};

/// The names of all functions.
pub const FUNCTION_NAMES: [&str; 26] = [
    "and", "or", "not", "eq", "ne", "lt", "le", "gt", "ge", "len", "index", "slice", "print", "printf", "println",
    "json", "join", "split", "title", "lower", "upper", "pad", "truncate", "html", "js", "urlquery",
];

/// Calls a function. Its result is limited to `longest` bytes of text.
pub fn call(name: &str, args: &[Value], names: FieldMatching, longest: usize) -> Result<Value, String> {
    let result = match name {
        "not" => Value::Bool(!one(args)?.is_true()),
        "eq" => {
            let (first, rest) =
                args.split_first().filter(|(_, rest)| !rest.is_empty()).ok_or("expected at least two arguments")?;
            let mut equal = false;
            for other in rest {
                equal |= same(first, other)?;
            }
            Value::Bool(equal)
        }
        "ne" => {
            let [a, b] = two(args)?;
            Value::Bool(!same(a, b)?)
        }
        "lt" | "le" | "gt" | "ge" => {
            let [a, b] = two(args)?;
            let order = a.compare(b).ok_or_else(|| format!("{} and {} cannot be ordered", a.kind(), b.kind()))?;
            Value::Bool(match name {
                "lt" => order == Ordering::Less,
                "le" => order != Ordering::Greater,
                "gt" => order == Ordering::Greater,
                _ => order != Ordering::Less,
            })
        }
        "len" => Value::Int(match one(args)? {
            Value::Str(text) => text.len() as i64,
            Value::Bytes(bytes) => bytes.len() as i64,
            Value::List(values) => values.as_ref().map_or(0, |values| values.len()) as i64,
            Value::Map(map) => map.entries.len() as i64,
            Value::Missing => 0,
            other => return Err(format!("{} has no length", other.kind())),
        }),
        "index" => {
            let (first, rest) = args.split_first().ok_or("expected at least one argument")?;
            rest.iter().try_fold(first.clone(), |value, key| index(&value, key, names))?
        }
        "slice" => slice(args)?,
        "print" => Value::Str(print(args, longest)?),
        "println" => {
            let mut text = join(args.iter(), " ", longest)?;
            text.push('\n');
            Value::Str(text)
        }
        "printf" => {
            let (format, rest) = args.split_first().ok_or("expected a format string")?;
            Value::Str(sprintf(&format.to_string(), rest, longest)?)
        }
        "json" => Value::Str(one(args)?.to_json().to_string()),
        "join" => {
            let [list, separator] = two(args)?;
            match list {
                Value::List(Some(values)) => Value::Str(join(values.iter(), &text(separator)?, longest)?),
                Value::List(None) | Value::Missing => Value::Str(String::new()),
                other => return Err(format!("{} is not a list", other.kind())),
            }
        }
        "split" => {
            let [whole, separator] = two(args)?;
            let (whole, separator) = (text(whole)?, text(separator)?);
            let parts: Vec<Value> = if separator.is_empty() {
                whole.chars().map(|c| Value::Str(c.to_string())).collect()
            } else {
                whole.split(separator.as_str()).map(Value::from).collect()
            };
            Value::list(parts)
        }
        "lower" => Value::Str(text(one(args)?)?.to_lowercase()),
        "upper" => Value::Str(text(one(args)?)?.to_uppercase()),
        "title" => Value::Str(title(&text(one(args)?)?)),
        "pad" => {
            let [value, before, after] = args else { return Err("expected three arguments".to_owned()) };
            let spaces = |count: &Value| match count {
                Value::Int(count) => Ok(" ".repeat(usize::try_from(*count).unwrap_or(0).min(1 << 16))),
                other => Err(format!("{} is not a number of spaces", other.kind())),
            };
            let value = text(value)?;
            Value::Str(if value.is_empty() { value } else { format!("{}{value}{}", spaces(before)?, spaces(after)?) })
        }
        "truncate" => {
            let [value, length] = two(args)?;
            let Value::Int(length) = length else { return Err("the length is not a number".to_owned()) };
            Value::Str(text(value)?.chars().take(usize::try_from(*length).unwrap_or(0)).collect())
        }
        "html" => {
            let escape = |c| match c {
                '&' => Some("&amp;"),
                '<' => Some("&lt;"),
                '>' => Some("&gt;"),
                '"' => Some("&#34;"),
                '\'' => Some("&#39;"),
                _ => None,
            };
            Value::Str(escaped(&print(args, longest)?, escape))
        }
        "js" => {
            let escape = |c| match c {
                '\\' => Some("\\\\"),
                '\'' => Some("\\'"),
                '"' => Some("\\\""),
                '<' => Some("\\u003C"),
                '>' => Some("\\u003E"),
                '&' => Some("\\u0026"),
                '=' => Some("\\u003D"),
                '\n' => Some("\\u000A"),
                '\r' => Some("\\u000D"),
                '\t' => Some("\\u0009"),
                _ => None,
            };
            Value::Str(escaped(&print(args, longest)?, escape))
        }
        "urlquery" => {
            let mut out = String::new();
            for byte in print(args, longest)?.bytes() {
                match byte {
                    b' ' => out.push('+'),
                    byte if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) => out.push(char::from(byte)),
                    byte => out.push_str(&format!("%{byte:02X}")),
                }
            }
            Value::Str(out)
        }
        _ => return Err("unknown function".to_owned()),
    };
    match &result {
        Value::Str(text) => within(text, longest).map(|()| result),
        _ => Ok(result),
    }
}

fn within(text: &str, longest: usize) -> Result<(), String> {
    if text.len() > longest { Err(format!("the text is longer than {longest} bytes")) } else { Ok(()) }
}

fn join<'a>(values: impl Iterator<Item = &'a Value>, separator: &str, longest: usize) -> Result<String, String> {
    let mut out = String::new();
    for (at, value) in values.enumerate() {
        if at > 0 {
            out.push_str(separator);
        }
        out.push_str(&value.to_string());
        within(&out, longest)?;
    }
    Ok(out)
}

fn escaped(plain: &str, escape: impl Fn(char) -> Option<&'static str>) -> String {
    let mut out = String::with_capacity(plain.len());
    for c in plain.chars() {
        match escape(c) {
            Some(text) => out.push_str(text),
            None => out.push(c),
        }
    }
    out
}

fn one(args: &[Value]) -> Result<&Value, String> {
    match args {
        [value] => Ok(value),
        _ => Err(format!("expected one value, got {}", args.len())),
    }
}

fn two(args: &[Value]) -> Result<[&Value; 2], String> {
    match args {
        [a, b] => Ok([a, b]),
        _ => Err(format!("expected two values, got {}", args.len())),
    }
}

fn text(value: &Value) -> Result<String, String> {
    match value {
        Value::Str(text) => Ok(text.clone()),
        Value::Missing => Ok(String::new()),
        Value::Bytes(bytes) => Ok(String::from_utf8_lossy(bytes).into_owned()),
        Value::Duration(_) | Value::Time(_) | Value::Mode(_) => Ok(value.to_string()),
        other => Err(format!("{} is not text", other.kind())),
    }
}

fn same(a: &Value, b: &Value) -> Result<bool, String> {
    let is_nothing = |value: &Value| matches!(value, Value::Missing | Value::Nil);
    match (is_nothing(a), is_nothing(b)) {
        (true, both) | (both, true) => Ok(both),
        _ => a
            .compare(b)
            .map(|order| order == Ordering::Equal)
            .ok_or_else(|| format!("{} and {} cannot be compared", a.kind(), b.kind())),
    }
}

fn index(value: &Value, key: &Value, names: FieldMatching) -> Result<Value, String> {
    match (value, key) {
        (Value::Map(map), Value::Str(key)) => match &map.of {
            MapKind::Data { by_port: true, .. } if names == FieldMatching::Exact => {
                Err("ports cannot be looked up by text".to_owned())
            }
            MapKind::Data { empty, .. } => Ok(map.entries.get(key).unwrap_or(empty).clone()),
            _ => Ok(map.entries.get(key).cloned().unwrap_or_default()),
        },
        (Value::List(values), Value::Int(at)) => {
            let values = values.as_ref().map_or(&[][..], |values| values.as_slice());
            usize::try_from(*at)
                .ok()
                .and_then(|at| values.get(at).cloned())
                .ok_or_else(|| format!("{at} is out of range: there are {} entries", values.len()))
        }
        (Value::Str(text), Value::Int(at)) => usize::try_from(*at)
            .ok()
            .and_then(|at| text.as_bytes().get(at).map(|byte| Value::Int(i64::from(*byte))))
            .ok_or_else(|| format!("{at} is out of range: there are {} bytes", text.len())),
        (Value::Missing | Value::Nil, _) => Err("an unset value cannot be indexed".to_owned()),
        (value, key) => Err(format!("{} cannot be looked up in {}", key.kind(), value.kind())),
    }
}

fn slice(args: &[Value]) -> Result<Value, String> {
    let (value, bounds) = args.split_first().ok_or("expected at least one argument")?;
    let length = match value {
        Value::Str(text) => text.len(),
        Value::List(values) => values.as_ref().map_or(0, |values| values.len()),
        other => return Err(format!("{} cannot be sliced", other.kind())),
    };
    let bound = |at: usize, default: usize| match bounds.get(at) {
        None => Ok(default),
        Some(Value::Int(value)) => usize::try_from(*value)
            .ok()
            .filter(|value| *value <= length)
            .ok_or_else(|| format!("{value} is outside 0 to {length}")),
        Some(other) => Err(format!("{} is not a number", other.kind())),
    };
    let (from, to) = (bound(0, 0)?, bound(1, length)?);
    if from > to {
        return Err(format!("{from} is after {to}"));
    }
    Ok(match value {
        Value::Str(text) => Value::Str(text.get(from..to).ok_or("the range splits a character")?.to_owned()),
        Value::List(Some(values)) => Value::list(values[from..to].to_vec()),
        _ => Value::List(None),
    })
}

/// Formats values like Go's Sprint: with a space between two values if neither is text.
fn print(args: &[Value], longest: usize) -> Result<String, String> {
    let mut out = String::new();
    for (at, value) in args.iter().enumerate() {
        let text = |value: &Value| matches!(value, Value::Str(_));
        if at > 0 && !text(value) && !text(&args[at - 1]) {
            out.push(' ');
        }
        out.push_str(&value.to_string());
        within(&out, longest)?;
    }
    Ok(out)
}

fn title(text: &str) -> String {
    let mut start = true;
    text.chars()
        .map(|c| {
            let letter = if start { c.to_ascii_uppercase() } else { c };
            start = !c.is_alphanumeric() && c != '\'' && c != '_';
            letter
        })
        .collect()
}

/// The names by which fields can be found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldMatching {
    /// Only the names of Go's types, as in Docker's client; a field that a JSON object lacks is an error.
    Exact,
    /// The Go names and the JSON names, ignoring case.
    Any,
}
