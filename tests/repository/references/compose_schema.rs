//! `compose.schema.json` has the keys of the parser, and a real validator agrees with the parser about files.

use std::{
    collections::BTreeSet,
    io::Write,
    process::{Command, Stdio},
};

use serde_json::{Value, json};

use super::{
    compose_keys::{PAGE, inner_keys, places_of_keys},
    page,
};

const SCHEMA: &str = "compose.schema.json";

/// Reads a schema and compose files, and prints the list of errors for each file.
const VALIDATOR: &str = "
import json, sys
from jsonschema import Draft7Validator

schema, files = json.load(sys.stdin)
Draft7Validator.check_schema(schema)
validator = Draft7Validator(schema)
json.dump([[error.message for error in validator.iter_errors(file)] for file in files], sys.stdout)
";

const INVALID_FILES: [&str; 10] = [
    "x-hoist-contxt: prod",
    "x-hoist-backup: {to: offsite, keep: {dayly: 7}}",
    "services: {web: {x-hoist-rout: a.test}}",
    "services: {web: {x-hoist-move: on-drain}}",
    "services: {web: {x-hoist-route: [{host: a.test, stripp: true}]}}",
    "services: {web: {x-hoist-route: {host: a.test, protocol: ftp}}}",
    "services: {web: {x-hoist-probe: {ready: {tcp: 80, intervall: 1s}}}}",
    "services: {web: {x-hoist-job: {no_overlap: true}}}",
    "services: {web: {deploy: {x-hoist-scale: {idle: 15m}}}}",
    "volumes: {data: {x-hoist-mov: on-drain}}",
];

const UNUSUAL_VALID_FILES: [&str; 4] = [
    "x-hoist-probe: &probe {ready: {tcp: 80}}\nservices: {web: {x-hoist-probe: *probe, x-other: 1}}",
    "services: {web: {x-hoist-scale: {max: '${MAX}', cpu: 70}, x-hoist-update: {action: '${ACTION}'}}}",
    "services: {web: {x-hoist-route: {host: a.test, allow: 10.0.0.0/8, tls: {secret: certificate}}}}",
    "volumes: {data: null}",
];

fn read_schema() -> Value {
    serde_json::from_str(&page::read(SCHEMA)).unwrap()
}

/// Returns the keys that a part of the schema allows in any of its forms, with dots between the levels.
fn allowed_keys(schema: &Value, part: &Value) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for (key, value) in part["properties"].as_object().into_iter().flatten() {
        assert!(value["description"].is_string(), "{SCHEMA}: {key} has no description");
        assert_eq!(part["additionalProperties"], false, "{SCHEMA} allows unknown keys beside {key}");

        keys.insert(key.clone());
        keys.extend(allowed_keys(schema, value).iter().map(|inner| format!("{key}.{inner}")));
    }

    let referenced = part["$ref"].as_str().map(|link| schema.pointer(link.trim_start_matches('#')).unwrap());
    let forms = ["anyOf", "allOf"].into_iter().filter_map(|list| part[list].as_array()).flatten();
    for form in forms.chain(referenced).chain(part.get("items")) {
        keys.extend(allowed_keys(schema, form));
    }
    keys
}

/// Returns the validator's errors for each file.
fn validate(files: &[&str]) -> Vec<Vec<String>> {
    // The validator would download the Compose Specification's schema.
    let mut schema = read_schema();
    schema["allOf"].as_array_mut().unwrap().remove(0);
    assert!(!schema.to_string().contains("\"$ref\":\"http"), "{SCHEMA} refers to another schema on the internet");

    // Unlike serde_json's, this type takes the numbers that are keys of `error_pages`.
    let documents: Vec<serde_yaml::Value> = files.iter().map(|yaml| serde_yaml::from_str(yaml).unwrap()).collect();

    let mut python = Command::new("/usr/bin/python3");
    python.args(["-c", VALIDATOR]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut validator = python.spawn().unwrap();
    let written = validator.stdin.take().unwrap().write_all(json!([schema, documents]).to_string().as_bytes());
    let output = validator.wait_with_output().unwrap();

    assert!(output.status.success() && written.is_ok(), "the validator has failed; it needs python3-jsonschema");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn schema_has_the_keys_of_the_parser_at_each_place() {
    let schema = read_schema();
    let parts = [
        // At the top level, the loader also accepts the keys of a service, as anchors.
        ("/definitions/project", &["top level", "service"][..]),
        ("/definitions/service", &["service"]),
        ("/definitions/volume", &["volume"]),
    ];

    for (pointer, wanted) in parts {
        let mut in_code = BTreeSet::new();
        for (key, places) in places_of_keys() {
            if places.iter().any(|place| wanted.contains(place)) {
                in_code.extend(inner_keys(&key).iter().map(|inner| format!("{key}.{inner}")));
                in_code.insert(key);
            }
        }

        let allowed = allowed_keys(&schema, schema.pointer(pointer).unwrap());
        page::assert_same_names(&format!("{SCHEMA}, {pointer}"), &allowed, &in_code);
    }
}

#[test]
fn validator_accepts_the_examples() {
    let text = page::read(PAGE);
    let files = [&page::yaml_examples(&text)[..], &UNUSUAL_VALID_FILES].concat();

    for (yaml, errors) in files.iter().zip(validate(&files)) {
        assert!(errors.is_empty(), "{errors:?}\n{yaml}");
    }
}

#[test]
fn validator_refuses_misspelt_and_misplaced_keys() {
    for (yaml, errors) in INVALID_FILES.iter().zip(validate(&INVALID_FILES)) {
        assert!(!errors.is_empty(), "{SCHEMA} accepts {yaml}");
    }
}
