use std::assert_matches;

use serde::Deserialize;

use super::*;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Mount {
    source: Option<String>,
    kinds: Vec<MountKind>,
}

#[derive(Serialize, Deserialize)]
enum MountKind {
    Bind,
    Volume { copy: bool },
}

#[test]
fn renamed_field_is_reported_although_it_has_a_default() {
    assert!(open_record::<Mount>(r#"{"source": "data"}"#).is_ok());

    let renamed = open_record::<Mount>(r#"{"from": "data"}"#);
    assert_matches!(&renamed, Err(CheckError::Lost(lost)) if *lost == [r#"/from = "data""#]);
}

#[test]
fn renamed_variant_is_reported() {
    assert_matches!(open_record::<Mount>(r#"{"kinds": ["Host"]}"#), Err(CheckError::Unreadable(_)));
}

#[test]
fn new_fields_and_variants_must_be_frozen() {
    let frozen = open_record::<Mount>(r#"{"kinds": ["Bind"]}"#).unwrap();

    let Err(CheckError::NotFrozen(missing)) = check_all_frozen::<Mount>(&frozen) else { panic!("nothing is missing") };
    assert_eq!(missing, ["/kinds/0/Volume/copy = false", "/kinds/0/Volume/copy = true", r#"/source = "text""#]);
}
