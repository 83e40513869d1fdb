//! `queue-rules.md` and `access-rules.md` have the keys and the defaults of the types that the rules are read into.

use std::collections::BTreeSet;

use hoist_proto::spec::{
    AccessRules, AccountSpec, PartitionQuota, PartitionSpec, ProjectRule, QueueSpec, ReservationSpec,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{page, source};

const QUEUE_PAGE: &str = "queue-rules.md";
const ACCESS_PAGE: &str = "access-rules.md";

/// Keys that are `None` in their type, each with the file and the code that supplies the default. `{}` stands for the
/// digits of the page's default.
const DEFAULTS_IN_CODE: &[(&str, &str, &str)] = &[
    ("health_check_interval_seconds", "manager/src/control/node_health.rs", "CHECK_INTERVAL_SECONDS: u32 = {};"),
    ("idle_grace_minutes", "manager/src/queue/idle.rs", "IDLE_GRACE_MINUTES: Minutes = Minutes::new({});"),
    ("max_array", "proto/src/spec/job.rs", "MAX_ARRAY_JOBS: u32 = {};"),
    ("max_tasks", "manager/src/jobs/limits.rs", "MAX_TASKS_PER_JOB: u32 = {};"),
    ("node_grace_seconds", "manager/src/queue/absence.rs", "NODE_DOWN_GRACE: Duration = Duration::from_secs({});"),
    ("script_timeout_seconds", "manager/src/jobs/health.rs", "SCRIPT_TIMEOUT_SECONDS: u32 = {};"),
    ("send_size", "proto/src/spec/job_code.rs", "DEFAULT_MAX_BYTES: u64 = {} << 30;"),
    ("session_files", "manager/src/jobs/sessions.rs", "MAX_STORED_BYTES: u64 = {} << 30;"),
    ("sessions", "manager/src/jobs/sessions.rs", "MAX_SESSIONS: u32 = {};"),
];

/// Keys that are `None` in their type, and whose default has no constant to compare it with.
const UNCHECKED_DEFAULTS: [&str; 3] = ["budget_period", "priority", "share"];

/// Reads rules into a type and writes them again, which adds the defaults.
fn with_defaults<T: DeserializeOwned + Serialize>(rules: &Value) -> Result<Value, String> {
    let parsed: T = serde_json::from_value(rules.clone()).map_err(|error| error.to_string())?;
    Ok(serde_json::to_value(parsed).unwrap())
}

/// Returns the keys that serde lists when it refuses an unknown one.
fn keys_of<T: DeserializeOwned + Serialize>() -> BTreeSet<String> {
    let error = with_defaults::<T>(&json!({"no such key": 1})).unwrap_err();
    let (_, expected) = error.split_once("expected").unwrap();
    page::quoted(expected).map(str::to_owned).collect()
}

/// Checks the default of one row. `minimal` has only the required keys.
fn check_default<T: DeserializeOwned + Serialize>(key: &str, cell: &str, minimal: &Value) {
    let defaults = with_defaults::<T>(minimal).unwrap();
    let Some(literal) = cell.strip_prefix('`').and_then(|rest| rest.strip_suffix('`')) else {
        let is_empty = [json!(null), json!([]), json!({})].contains(&defaults[key]);
        let is_required = minimal.get(key).is_some();

        assert_eq!(cell == "required", is_required, "{key}: the page says {cell:?}");
        assert!(is_empty || is_required, "{key}: the page says {cell:?}, but the default is {}", defaults[key]);
        return;
    };

    if let Some((_, file, pattern)) = DEFAULTS_IN_CODE.iter().find(|(name, ..)| *name == key) {
        let expected = pattern.replace("{}", literal.trim_end_matches('g'));
        let is_found = source::read(file).replace('_', "").contains(&expected.replace('_', ""));
        assert!(is_found, "{key}: the page says {literal}, but {file} lacks {expected:?}");
        return;
    }

    let mut explicit = minimal.clone();
    explicit[key] = serde_yaml::from_str(literal).unwrap();
    let explicit = with_defaults::<T>(&explicit).unwrap_or_else(|error| panic!("{key}: {error}"));
    assert!(explicit == defaults || UNCHECKED_DEFAULTS.contains(&key), "{key}: {literal} is not the default");
}

fn check_section<T: DeserializeOwned + Serialize>(name: &str, heading: &str, minimal: &Value) {
    let text = page::read(name);
    let section = page::section(&text, heading);
    page::assert_same_names(&format!("{name}, {heading}"), &page::listed_names(section), &keys_of::<T>());

    for row in page::rows(section) {
        let [key, _, default, _] = row[..] else { panic!("expected key, type, default and meaning: {row:?}") };
        check_default::<T>(key.trim_matches('`'), default, minimal);
    }
}

fn parse_examples<T: DeserializeOwned>(name: &str) -> Vec<T> {
    let text = page::read(name);
    let examples = page::yaml_examples(&text);
    assert!(!examples.is_empty(), "{name} has no example");

    examples.iter().map(|yaml| serde_yaml::from_str(yaml).unwrap_or_else(|error| panic!("{error}:\n{yaml}"))).collect()
}

#[test]
fn queue_page_has_every_key_with_its_default() {
    let time = "2026-12-01T08:00:00Z";
    let reservation = json!({"name": "course", "constraints": [], "from": time, "until": time});

    check_section::<QueueSpec>(QUEUE_PAGE, "Top level", &json!({}));
    check_section::<PartitionSpec>(QUEUE_PAGE, "Partitions", &json!({"name": "main"}));
    check_section::<PartitionQuota>(QUEUE_PAGE, "Quotas of a partition", &json!({}));
    check_section::<AccountSpec>(QUEUE_PAGE, "Users and projects", &json!({}));
    check_section::<ReservationSpec>(QUEUE_PAGE, "Reservations", &reservation);
}

#[test]
fn access_page_has_every_key_with_its_default() {
    check_section::<AccessRules>(ACCESS_PAGE, "Top level", &json!({}));
    check_section::<ProjectRule>(ACCESS_PAGE, "Projects", &json!({}));
}

#[test]
fn examples_of_rules_are_accepted() {
    parse_examples::<QueueSpec>(QUEUE_PAGE);

    for rules in parse_examples::<AccessRules>(ACCESS_PAGE) {
        assert_eq!(rules.mistakes(), [""; 0]);
    }
}
