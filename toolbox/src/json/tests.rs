use std::collections::BTreeMap;

use serde::Deserialize;

use super::*;

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SampleMode {
    replicated: Option<SampleReplicated>,
    labels: BTreeMap<String, String>,
    list: Vec<SampleReplicated>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SampleReplicated {
    replicas: Option<u64>,
    kind: SampleKind,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum SampleKind {
    #[default]
    One,
    Two,
}

fn parsed(json: &str) -> Result<SampleMode, Error> {
    JsonDocument::parse(json.as_bytes())?.case_insensitive().read()
}

#[test]
fn fields_are_found_whatever_their_case() {
    let mode =
        parsed(r#"{"replicated": {"REPLICAS": 5, "kind": "two"}, "Labels": {"aB": "c"}, "list": [{"Replicas": 1}]}"#);
    let mode = mode.unwrap();
    assert_eq!(mode.replicated, Some(SampleReplicated { replicas: Some(5), kind: SampleKind::Two }));
    assert_eq!(mode.labels["aB"], "c");
    assert_eq!(mode.list[0].replicas, Some(1));
}

#[test]
fn last_entry_for_a_field_takes_precedence() {
    let mode = parsed(r#"{"Replicated": {"Replicas": 1}, "replicated": {"Replicas": 2, "replicas": 3}}"#).unwrap();
    assert_eq!(mode.replicated.and_then(|mode| mode.replicas), Some(3));
    assert!(parsed(r#"{"list": {}}"#).is_err());
    assert!(parsed("3").is_err());
}

#[derive(Debug, PartialEq, Deserialize)]
enum SampleShape {
    Empty,
    Round(SampleReplicated),
    Pair(u8, i64),
    Open { wide: bool },
}

#[test]
fn numeric_keys_and_all_variant_kinds_are_parsed() {
    let exact = |json: &str| {
        let document = JsonDocument::parse(json.as_bytes()).unwrap();
        document.read_bare::<BTreeMap<u16, SampleShape>>().map_err(|error| (document.path(), error))
    };
    let shapes = exact(r#"{"1":"Empty","2":{"Round":{"Replicas":4}},"3":{"Pair":[1,-2]},"4":{"Open":{"wide":true}}}"#);
    let round = SampleReplicated { replicas: Some(4), kind: SampleKind::One };
    let all = [
        (1, SampleShape::Empty),
        (2, SampleShape::Round(round)),
        (3, SampleShape::Pair(1, -2)),
        (4, SampleShape::Open { wide: true }),
    ];
    assert_eq!(shapes.unwrap(), BTreeMap::from(all));
    for (json, path, told) in [
        (r#"{"x":"Empty"}"#, "", r#"invalid type: string "x", expected u16"#),
        (r#"{"1":"Empty","2":{"Pair":[1,"b"]}}"#, "2.Pair[1]", r#"invalid type: string "b", expected i64"#),
        (
            r#"{"2":{"Pair":[1]}}"#,
            "2.Pair",
            "invalid length 1, expected tuple variant SampleShape::Pair with 2 elements",
        ),
        (r#"{"2":{"Pair":[1,2,3]}}"#, "2.Pair", "invalid length 3, expected fewer elements in array"),
        (r#"{"2":{"Open":{}}}"#, "2.Open", "missing field `wide`"),
        (r#"{"2":"Round"}"#, "2.Round", "invalid type: unit variant, expected newtype variant"),
        (r#"{"2":[]}"#, "2", "invalid type: sequence, expected string or map"),
        (r#"{"2":{}}"#, "2", "invalid value: map, expected map with a single key"),
        ("[]", "", "invalid type: sequence, expected a map"),
    ] {
        let (at, error) = exact(json).unwrap_err();
        assert_eq!((at.as_str(), error.to_string().as_str()), (path, told), "{json}");
    }
}

#[test]
fn an_error_names_the_field_or_the_position() {
    for (json, message) in [
        (r#"{"List":[{},{"Replicas":-1}]}"#, "List[1].Replicas: invalid value: integer `-1`, expected u64"),
        (r#"{"Labels":{"a":"b","c":[1,{}]}}"#, "Labels.c: invalid type: sequence, expected a string"),
        (r#"{"x":[[],{"y":{}}],"List":[null]}"#, "List[0]: invalid type: null, expected struct SampleReplicated"),
        (r#"{"Replicated":{"Kind":"six"}}"#, "Replicated.Kind: unknown variant `six`, expected `one` or `two`"),
        (r#"{"Replicated":[1,"one"]}"#, "Replicated: invalid type: sequence, expected struct SampleReplicated"),
        (r#"{"List":[],"List":[]}"#, "duplicate field `List`"),
        ("{\n\"List\": [}", "expected value at line 2 column 10"),
        ("{} {}", "trailing characters at line 1 column 4"),
        ("", "EOF while parsing a value at line 1 column 0"),
    ] {
        assert_eq!(from_str::<SampleMode>(json).unwrap_err().to_string(), message, "{json}");
    }
    assert!(from_str::<Value>(&"[".repeat(100_000)).unwrap_err().to_string().starts_with("recursion limit exceeded"));
}

#[test]
fn empty_array_parses_as_an_empty_struct() {
    assert_eq!(from_str::<SampleMode>(r#"{"Replicated":[]}"#).unwrap().replicated, Some(SampleReplicated::default()));
}

#[test]
fn case_matters_unless_it_is_ignored() {
    assert_eq!(from_str::<SampleMode>(r#"{"list":[{}]}"#).unwrap(), SampleMode::default());
}

/// Returns a value of any shape, with the texts and numbers that are easy to get wrong.
fn any_value(random: &mut fastrand::Rng, depth: u32) -> Value {
    let text = |random: &mut fastrand::Rng| -> String {
        (0..random.usize(..4)).filter_map(|_| random.choice(['a', '"', '\\', '\n', '\0', 'é', '😀'])).collect()
    };
    match random.u8(..if depth == 0 { 6 } else { 9 }) {
        0 => Value::Null,
        1 => random.bool().into(),
        2 => random.u64(..).into(),
        3 => random.i64(..0).into(),
        4 => f64::from_bits(random.u64(..)).into(),
        5 => text(random).into(),
        6 => (0..random.usize(..4)).map(|_| any_value(random, depth - 1)).collect(),
        _ => (0..random.usize(..4)).map(|_| (text(random), any_value(random, depth - 1))).collect(),
    }
}

#[test]
fn random_values_round_trip() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..5_000 {
        let value = any_value(&mut random, 4);
        let text = value.to_string();
        assert_eq!(from_str::<Value>(&text).unwrap().to_string(), text);
        assert_eq!(from_value::<Value>(&value).unwrap(), value);
        assert_eq!(to_value(&value).unwrap(), value);
        assert_eq!(to_string_pretty(&value).unwrap(), format!("{value:#}"));
    }
}

#[test]
fn serializable_types_convert_to_values() {
    let deep = (0..200).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
    assert_eq!(to_value(&deep).unwrap(), deep);
    let special = serde_json::json!({ "$serde_json::private::RawValue": "{" });
    assert_eq!(to_value(&special).unwrap(), special);
}

#[test]
fn invalid_unicode_fails_only_in_fields_that_are_read() {
    let ignored = b"{\"a\\\"\\\\\":\"J\xfcrgen\",\"Labels\":{\"b\":\"c\"},\"d\":[{\"\xff\":\"\\ud83d\"}]}";
    assert_eq!(from_slice::<SampleMode>(ignored).unwrap(), serde_json::from_slice::<SampleMode>(ignored).unwrap());
    assert!(from_slice::<Value>(ignored).is_err());
    let refused: [&[u8]; 5] = [
        b"{\"Labels\":{\"a\":\"J\xfcrgen\"}}",
        b"{\"Labels\":{\"J\xfcrgen\":\"a\"}}",
        b"{\"Labels\":{\"a\":\"\\ud83d\"}}",
        b"{\"a\":\"\\q\"}",
        b"{\"a\":\"\\",
    ];
    for json in refused {
        let theirs = serde_json::from_slice::<SampleMode>(json).unwrap_err().to_string();
        assert_eq!(from_slice::<SampleMode>(json).unwrap_err().to_string(), theirs);
    }
}
