//! `DeserializeFields` reads the same values and reports the same errors as serde's derive.

use std::fmt::Debug;

use hoist_toolbox::{DeserializeFields, json};
use serde::de::DeserializeOwned;

/// Defines the same structs with each derive.
macro_rules! twice {
    ($($item:item)*) => {
        #[expect(dead_code, reason = "the fields are compared as text")]
        mod ours {
            use super::{doubled, seven};
            $(#[derive(Debug, Default, hoist_toolbox::DeserializeFields)] $item)*
        }
        #[expect(dead_code, reason = "the fields are compared as text")]
        mod theirs {
            use super::{doubled, seven};
            $(#[derive(Debug, Default, serde::Deserialize)] $item)*
        }
    };
}

twice! {
    pub struct Plain {
        number: u8,
        some_text: Option<String>,
        #[serde(default)]
        list: Vec<u8>,
        #[serde(default = "seven", rename = "other")]
        renamed: u8,
        #[serde(skip)]
        skipped: u8,
        r#type: Option<Box<Defaults>>,
    }

    #[serde(default, rename_all = "PascalCase")]
    pub struct Defaults {
        number: u8,
        some_text: String,
        #[serde(default = "seven")]
        other: u8,
        #[serde(deserialize_with = "doubled::deserialize")]
        list: Option<u16>,
        #[serde(skip, default = "seven")]
        skipped: u8,
    }

    #[serde(deny_unknown_fields, rename_all = "kebab-case")]
    pub struct Strict {
        some_text: Option<String>,
        #[serde(with = "doubled")]
        number: Option<u16>,
        #[serde(default, with = "doubled")]
        other: Option<u16>,
    }

    #[serde(rename_all = "camelCase")]
    pub struct WithMap {
        some_text: Option<String>,
        #[serde(flatten)]
        rest: serde_json::Map<String, serde_json::Value>,
    }

    #[serde(default)]
    pub struct WithStruct {
        list: Vec<u8>,
        #[serde(flatten)]
        rest: Plain,
    }

    pub struct Empty {}
}

fn seven() -> u8 {
    7
}

mod doubled {
    use serde::{Deserialize, Deserializer};

    pub fn deserialize<'de, D: Deserializer<'de>>(source: D) -> Result<Option<u16>, D::Error> {
        Ok(Option::<u8>::deserialize(source)?.map(|number| u16::from(number) * 2))
    }
}

const KEYS: [&str; 14] = [
    "number",
    "Number",
    "some_text",
    "SomeText",
    "some-text",
    "someText",
    "list",
    "List",
    "other",
    "Other",
    "skipped",
    "type",
    "rest",
    "unknown",
];
const VALUES: [&str; 9] = ["1", "2", "3", "300", "null", r#""text""#, "[4]", "{}", r#"{"Number": 5}"#];

/// Returns an object with a few random keys, of which none is repeated.
fn document(random: &mut fastrand::Rng) -> String {
    let (mut keys, count) = (KEYS, random.usize(..5));
    random.shuffle(&mut keys);
    let entries = keys[..count].iter().map(|key| format!("\"{key}\": {}", VALUES[random.usize(..VALUES.len())]));
    format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
}

/// Returns the outcome of each of the ways in which Hoist reads JSON.
fn read<T: DeserializeOwned + Debug>(text: &str) -> [Result<String, String>; 3] {
    let any_case = json::Document::parse(text.as_bytes()).and_then(|document| document.in_any_case().read());
    [json::from_str(text), any_case, serde_json::from_str::<T>(text)]
        .map(|read| read.map(|value| format!("{value:?}")).map_err(|error| error.to_string()))
}

fn compare<Ours: DeserializeOwned + Debug, Theirs: DeserializeOwned + Debug>(same_errors: bool) {
    let mut random = fastrand::Rng::with_seed(16);
    let mut valid = 0;
    for _ in 0..3000 {
        // Only serde's derive reads a struct from a list.
        let text = document(&mut random).replace(r#""type": [4]"#, r#""type": {}"#);
        for (ours, theirs) in read::<Ours>(&text).into_iter().zip(read::<Theirs>(&text)) {
            valid += usize::from(ours.is_ok());
            if same_errors || ours.is_ok() || theirs.is_ok() {
                assert_eq!(ours, theirs, "{text}");
            }
        }
    }
    assert!(valid > 50, "only {valid} documents were valid");
}

#[test]
fn random_documents_are_read_as_by_serde() {
    compare::<ours::Plain, theirs::Plain>(true);
    compare::<ours::Defaults, theirs::Defaults>(true);
    compare::<ours::Strict, theirs::Strict>(true);
    compare::<ours::Empty, theirs::Empty>(true);
    compare::<ours::WithMap, theirs::WithMap>(true);
    // serde words some errors differently for the values that it has buffered.
    compare::<ours::WithStruct, theirs::WithStruct>(false);
}

#[test]
fn repeated_keys_and_other_values_are_refused_as_by_serde() {
    for text in [r#"{"number": 1, "list": [], "number": 2}"#, "1", r#""text""#, "null"] {
        let ours = read::<ours::Plain>(text);
        assert!(ours.iter().all(Result::is_err), "{text}");
        assert_eq!(ours, read::<theirs::Plain>(text));
    }
}

#[test]
fn missing_and_skipped_fields_come_from_the_struct_s_default() {
    #[derive(Debug, PartialEq, DeserializeFields)]
    #[serde(default)]
    struct Limits {
        given: u8,
        missing: Option<u8>,
        #[serde(skip)]
        skipped: u8,
        #[serde(default)]
        own_default: u8,
    }
    impl Default for Limits {
        fn default() -> Self {
            Self { given: 1, missing: Some(2), skipped: 3, own_default: 4 }
        }
    }
    let read: Limits = json::from_str(r#"{"given": 9, "skipped": 9}"#).unwrap();
    assert_eq!(read, Limits { given: 9, missing: Some(2), skipped: 3, own_default: 0 });
}
