//! Parses JSON as Docker's clients write it.

use hoist_toolbox::json::JsonDocument;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::InvalidRequest;

/// Parses JSON by the rules of Go's decoder: a field that is `null` is absent, and its name may be in any case. Errors
/// contain the invalid field.
pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, InvalidRequest> {
    JsonDocument::parse_like_go(bytes).map_err(|error| malformed(&error, bytes))?.read().map_err(refusal)
}

/// Parses JSON strictly: `null` is kept and field names are case-sensitive. Errors contain the invalid field.
pub fn parse_exact<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, InvalidRequest> {
    exact(bytes)?.read().map_err(refusal)
}

/// Of several entries with the same name the last one is kept.
fn exact(bytes: &[u8]) -> Result<JsonDocument, InvalidRequest> {
    // The parser refuses more than 128 nested levels, and all functions that visit values recursively rely on it.
    let mut parser = serde_json::Deserializer::from_slice(bytes);
    let value = Value::deserialize(&mut parser).and_then(|value| parser.end().map(|()| value));
    JsonDocument::of(&value.map_err(|error| malformed(&error, bytes))?).map_err(refusal)
}

fn malformed(error: &serde_json::Error, bytes: &[u8]) -> InvalidRequest {
    if error.to_string().starts_with("trailing characters") {
        return InvalidRequest::new("unexpected content after JSON");
    }
    InvalidRequest::new(format!("invalid JSON: {}", syntax(error, bytes)))
}

fn refusal(error: serde_json::Error) -> InvalidRequest {
    InvalidRequest::new(format!("invalid JSON: {error}"))
}

/// Describes a syntax error and its position, with the messages of Go's parser, which clients search for.
fn syntax(error: &serde_json::Error, bytes: &[u8]) -> String {
    let text = error.to_string();
    let known = [
        ("key must be a string", "looking for beginning of object key string"),
        ("expected value", "looking for beginning of value"),
        ("expected `,` or `}`", "after object key:value pair"),
        ("expected `,` or `]`", "after array element"),
        ("expected `:`", "after object key"),
    ];
    let line = bytes.split(|byte| *byte == b'\n').nth(error.line().saturating_sub(1)).unwrap_or_default();
    let character = error.column().checked_sub(1).and_then(|at| line.get(at)).filter(|byte| byte.is_ascii_graphic());
    match (known.iter().find(|(ours, _)| text.starts_with(ours)), character) {
        (Some((_, words)), Some(byte)) => {
            let (line, column) = (error.line(), error.column());
            format!("invalid character '{}' {words} (line {line}, column {column})", char::from(*byte))
        }
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Debug, Default, serde::Deserialize)]
    #[serde(default)]
    struct SampleBody {
        list: Vec<u32>,
        map: BTreeMap<String, Vec<u32>>,
    }

    #[test]
    fn exact_parsing_preserves_null() {
        let value: Value = parse_exact(br#"{"networks":{"default":null}}"#).unwrap();
        assert_eq!(value["networks"].as_object().unwrap().len(), 1);
        assert!(parse_exact::<Value>(b"{").is_err());
    }

    #[test]
    fn deeply_nested_json_is_rejected() {
        let deep = |levels: usize| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        assert!(parse::<Value>(deep(127).as_bytes()).is_ok());
        for levels in [128, 1_000, 1_000_000] {
            let message = parse::<Value>(deep(levels).as_bytes()).unwrap_err().message;
            assert!(message.starts_with("invalid JSON: recursion limit exceeded"), "{message}");
        }
    }

    #[test]
    fn null_is_absent_in_a_struct_and_empty_in_a_map() {
        let sample: SampleBody = parse(br#"{"list":null,"map":{"a":null,"b":[1]}}"#).unwrap();
        assert!(sample.list.is_empty());
        assert_eq!(sample.map, [("a".to_owned(), vec![]), ("b".to_owned(), vec![1])].into());
    }

    #[test]
    fn errors_name_the_field() {
        let err = parse::<SampleBody>(br#"{"map":{"a":[1,"x"]}}"#).unwrap_err();
        assert_eq!(err.message, "invalid JSON: map.a[1]: invalid type: string \"x\", expected u32");
        assert!(parse::<SampleBody>(b"{").unwrap_err().message.starts_with("invalid JSON: EOF"));
        assert_eq!(
            parse::<SampleBody>(b"{invalid json").unwrap_err().message,
            "invalid JSON: invalid character 'i' looking for beginning of object key string (line 1, column 2)"
        );
        assert!(parse::<SampleBody>(b"{\"a\" 1}").unwrap_err().message.contains("'1' after object key (line 1"));
        assert_eq!(parse::<SampleBody>(b"{} x").unwrap_err().message, "unexpected content after JSON");
    }
}
