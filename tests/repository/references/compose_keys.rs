//! `compose-keys.md` has the `x-hoist-…` keys of the parser and the labels of the source, and its examples work.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Command};
use hoist_cli::args::job::JobFlags;
use hoist_compose::{
    LoadOptions,
    model::hoist_keys::{self, BACKUP, JOB, KeyError, PROBE, QUEUE, ROUTE, SCALE, UPDATE},
};
use hoist_convert::ConversionInputs;
use hoist_proto::spec::BACKUP_PERIODS;
use serde_json::{Value, json};

use super::{page, source};

pub const PAGE: &str = "compose-keys.md";

/// Resembles no key, so that the parser lists all keys instead of suggesting one.
const UNKNOWN_KEY: &str = "qqqqqqqqqqqqqqqq";

/// Strings that begin with `hoist.`, but are not the name of a label. One that ends with a dot is a prefix.
const NOT_LABELS: &[&str] = &[
    // Host names.
    "hoist.example.com",
    "hoist.invalid",
    "hoist.localhost",
    // Files and systemd's units.
    "hoist.pid",
    "hoist.service",
    "hoist.sock",
    "hoist.socket",
    // Protocols, formats, options, annotations, and attributes of events and logs.
    "hoist.cache.v1",
    "hoist.container",
    "hoist.dashboard",
    "hoist.mesh-role",
    "hoist.notice",
    "hoist.runtime.",
    "hoist.v1.",
];

/// Returns each `x-hoist-…` key with the places at which the loader accepts it.
pub fn places_of_keys() -> BTreeMap<String, Vec<&'static str>> {
    let loader = source::read("compose/src/load/hoist_keys.rs");
    let model = source::read("compose/src/model/hoist_keys.rs");

    let mut places: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (list, place) in [("PROJECT_KEYS", "top level"), ("SERVICE_KEYS", "service"), ("VOLUME_KEYS", "volume")] {
        let definition = source::between(&loader, &format!("const {list}:"), "];\n");
        let (_, constants) = definition.rsplit_once('[').unwrap();

        for constant in constants.split(',').map(str::trim).filter(|constant| !constant.is_empty()) {
            let key = source::between(&model, &format!("pub const {constant}: &str = \""), "\"");
            places.entry(key.to_owned()).or_default().push(place);
        }
    }
    places
}

/// Returns the keys inside an `x-hoist-…` key, with dots between the levels.
pub fn inner_keys(key: &str) -> BTreeSet<String> {
    let empty = json!({});
    match key {
        BACKUP => backup_keys(),
        JOB => job_keys(),
        PROBE => keys_in_errors(&|value| hoist_keys::probes(value).err(), &empty, &[]),
        QUEUE => keys_in_errors(&|value| hoist_keys::queue(value).err(), &empty, &[]),
        ROUTE => keys_in_errors(&|value| hoist_keys::routes(value).err(), &json!({"host": "a.test"}), &[]),
        SCALE => keys_in_errors(&|value| hoist_keys::scaling(value).err(), &empty, &[]),
        UPDATE => keys_in_errors(&|value| hoist_keys::follow(value, Some("a:1")).err(), &empty, &[]),
        _ => BTreeSet::new(),
    }
}

/// Puts an unknown key into the mapping at `path`, and returns the keys that the error lists, with those below them.
fn keys_in_errors(parse: &dyn Fn(&Value) -> Option<KeyError>, minimal: &Value, path: &[&str]) -> BTreeSet<String> {
    let mut value = minimal.clone();
    let mapping = path.iter().fold(&mut value, |parent, key| &mut parent[*key]);
    *mapping = json!({UNKNOWN_KEY: 1});

    let message = parse(&value).map(|error| error.message).unwrap_or_default();
    let Some(expected) = message.strip_prefix("unknown key; expected ") else { return BTreeSet::new() };

    let mut keys = BTreeSet::new();
    for key in expected.split(", ") {
        let path = [path, &[key]].concat();
        keys.insert(path.join("."));
        keys.extend(keys_in_errors(parse, minimal, &path));
    }
    keys
}

/// A backup policy is read from labels, whose names only the arms of two `match` expressions list.
fn backup_keys() -> BTreeSet<String> {
    let code = source::read("proto/src/spec/backup_policy.rs");
    let arms = code.lines().map(str::trim).filter(|line| line.starts_with("(\"") || line.starts_with("Some(\""));

    let mut keys: BTreeSet<String> = arms.map(|arm| source::between(arm, "\"", "\"").to_owned()).collect();
    keys.extend(BACKUP_PERIODS.map(|period| format!("keep.{period}")));

    let parents: Vec<String> = keys.iter().filter_map(|key| Some(key.split_once('.')?.0.to_owned())).collect();
    keys.extend(parents);
    keys
}

fn job_parser() -> Command {
    JobFlags::augment_args(Command::new(JOB).no_binary_name(true))
}

fn job_keys() -> BTreeSet<String> {
    let code = source::read("cli/src/commands/job/service.rs");
    let refused: Vec<&str> = source::string_literals(source::between(&code, "const SOURCE_FLAGS:", "];\n")).collect();

    let parser = job_parser();
    let flags = parser.get_arguments().filter_map(|flag| flag.get_long());
    flags.filter(|flag| !refused.contains(flag)).map(str::to_owned).collect()
}

/// The loader leaves `x-hoist-job` to `hoist job submit`, which needs a daemon. It turns the keys into flags like this.
fn check_job_flags(keys: &Value) {
    let mut words = Vec::new();
    for (key, value) in keys.as_object().unwrap() {
        for item in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
            match item {
                Value::Bool(true) => words.push(format!("--{key}")),
                Value::String(text) => words.push(format!("--{key}={text}")),
                other => words.push(format!("--{key}={other}")),
            }
        }
    }

    job_parser().try_get_matches_from(words).unwrap_or_else(|error| panic!("{JOB}: {error}"));
}

#[test]
fn overview_has_every_key_with_its_places() {
    let text = page::read(PAGE);
    let (overview, _) = text.split_once("\n## ").unwrap();
    let places = places_of_keys();
    page::assert_same_names(PAGE, &page::listed_names(overview), &places.keys().cloned().collect());

    for row in page::rows(overview) {
        let key = page::quoted(row[0]).next().unwrap();
        assert_eq!(row[1], places[key].join(", "), "the places of {key}");
    }
}

#[test]
fn section_of_each_key_has_its_inner_keys_and_an_example() {
    let text = page::read(PAGE);

    for key in places_of_keys().keys() {
        let section = page::section(&text, key);
        let mut inner = inner_keys(key);
        if key == PROBE {
            // The three probes share one table.
            inner = inner.iter().map(|path| path.rsplit('.').next().unwrap().to_owned()).collect();
        }

        page::assert_same_names(&format!("{PAGE}, {key}"), &page::listed_names(section), &inner);
        assert!(page::yaml_examples(section).iter().any(|yaml| yaml.contains(key)), "{key} has no example");
    }
}

#[test]
fn examples_are_loaded_and_converted_without_warnings() {
    let text = page::read(PAGE);

    for yaml in page::yaml_examples(&text) {
        let loaded = hoist_compose::load_str(yaml, &LoadOptions::new("/shop"));
        let loaded = loaded.unwrap_or_else(|error| panic!("{error}\n{yaml}"));
        assert!(loaded.warnings.is_empty(), "{:?}\n{yaml}", loaded.warnings);

        if let Err(errors) = hoist_convert::convert(&loaded.project, &[], &ConversionInputs::default()) {
            panic!("{errors:?}\n{yaml}");
        }

        for keys in loaded.project.services.values().filter_map(|service| service.extensions.get(JOB)) {
            check_job_flags(keys);
        }
    }
}

#[test]
fn page_has_every_label_in_the_source() {
    let code = source::of_all_crates();
    let is_part = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    let names = code.split("\"hoist.").skip(1).filter_map(|rest| rest.split(|character| !is_part(character)).next());
    let mut in_code: BTreeSet<String> = names.map(|name| format!("hoist.{name}")).collect();

    let is_covered = |name: &str, other: &str| name == other || other.ends_with('.') && name.starts_with(other);
    in_code.retain(|name| !NOT_LABELS.iter().any(|other| is_covered(name, other)));

    // The code also tests for these prefixes of labels, which the page lists one by one.
    in_code.remove("hoist.");
    in_code.remove("hoist.task.");

    let listed = page::listed_names(page::section(&page::read(PAGE), "Labels"));
    let documented: BTreeSet<String> = listed.iter().map(|name| name.trim_end_matches('*').to_owned()).collect();
    page::assert_same_names(&format!("{PAGE}, or NOT_LABELS in {}", file!()), &documented, &in_code);
}
