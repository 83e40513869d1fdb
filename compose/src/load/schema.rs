//! Checks a tree against the Compose Specification's own JSON schema, which is included unchanged (see
//! `schema/README.md`).
//!
//! Only the keywords that this schema uses are supported. If several forms are allowed (`oneOf`), the value is checked
//! against the form of its own type. The error then names the problem inside the value, instead of saying that no form
//! matches.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, OnceLock, PoisonError};

use hoist_toolbox::json;
use regex::Regex;
use serde_json::Value as Json;

use super::node::{MergeDirective, Node, Value};
use super::pattern::KeyPath;
use super::report::LoadReport;
use crate::diagnostic::nearest;

/// The parts of the schema that apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SchemaCheckMode {
    /// One of several files: another file may provide the required keys.
    Part,
    /// The merged result: only required keys are checked.
    Whole,
}

pub(super) fn check(node: &Node, strictness: SchemaCheckMode, report: &mut LoadReport) {
    let mut validator = SchemaValidator { strictness, path: KeyPath::default(), report, wrong: Vec::new() };
    validator.check(schema(), node);
}

/// Checks one file and removes invalid values, so that the following stages can find more errors in the rest.
pub(super) fn check_and_prune(node: &mut Node, report: &mut LoadReport) {
    let mut validator =
        SchemaValidator { strictness: SchemaCheckMode::Part, path: KeyPath::default(), report, wrong: Vec::new() };
    validator.check(schema(), node);
    // Remove the last ones first, so that list indices stay valid.
    for path in validator.wrong.into_iter().rev() {
        node.remove(path.steps());
    }
}

fn schema() -> &'static Json {
    static COMPOSE_SCHEMA: OnceLock<Json> = OnceLock::new();
    COMPOSE_SCHEMA.get_or_init(|| {
        let mut schema: Json =
            json::from_str(include_str!("schema/compose-spec.json")).expect("the embedded schema is valid JSON");
        let additions: Json =
            json::from_str(include_str!("schema/additions.json")).expect("the embedded additions are valid JSON");
        add(&mut schema, &additions);
        schema
    })
}

fn add(to: &mut Json, from: &Json) {
    match (to, from) {
        (Json::Object(to), Json::Object(from)) => {
            for (key, value) in from {
                match to.get_mut(key) {
                    Some(present) => add(present, value),
                    None => {
                        to.insert(key.clone(), value.clone());
                    }
                }
            }
        }
        (Json::Array(to), Json::Object(from)) => {
            for (index, value) in from {
                if let Some(item) = index.parse().ok().and_then(|index: usize| to.get_mut(index)) {
                    add(item, value);
                }
            }
        }
        (to, from) => *to = from.clone(),
    }
}

/// Returns whether a key matches one of the schema's patterns. Each is compiled when it is first needed: all of them
/// together take longer than the rest of loading a small file.
fn matches_pattern(pattern: &'static str, key: &str) -> bool {
    static COMPILED_PATTERNS: Mutex<BTreeMap<&str, Option<Regex>>> = Mutex::new(BTreeMap::new());
    let mut patterns = COMPILED_PATTERNS.lock().unwrap_or_else(PoisonError::into_inner);
    let regex = patterns.entry(pattern).or_insert_with(|| Regex::new(pattern).ok());
    regex.as_ref().is_some_and(|regex| regex.is_match(key))
}

fn resolve(mut schema: &'static Json) -> &'static Json {
    while let Some(name) = schema.get("$ref").and_then(Json::as_str) {
        match self::schema().pointer(name.trim_start_matches('#')) {
            Some(target) => schema = target,
            None => break,
        }
    }
    schema
}

/// Returns the types that a schema allows; empty means any.
fn types(schema: &'static Json) -> Vec<&'static str> {
    match schema.get("type") {
        Some(Json::String(one)) => vec![one],
        Some(Json::Array(many)) => many.iter().filter_map(Json::as_str).collect(),
        _ => match schema.get("oneOf").and_then(Json::as_array) {
            Some(forms) => {
                let mut all: Vec<_> = forms.iter().flat_map(|form| types(resolve(form))).collect();
                all.dedup();
                all
            }
            None => Vec::new(),
        },
    }
}

fn allows(schema: &'static Json, node: &Node) -> bool {
    let types = types(schema);
    types.is_empty() || types.iter().any(|name| is_a(node, name))
}

fn is_a(node: &Node, name: &str) -> bool {
    match (&node.value, name) {
        (Value::Null, "null") => true,
        (Value::Bool(_), "boolean") => true,
        (Value::Int(_), "integer" | "number") => true,
        (Value::Float(_), "number") => true,
        (Value::Float(f), "integer") => f.fract() == 0.0,
        (Value::String(_), "string") => true,
        (Value::String(text), "boolean") if node.interpolated => text.parse::<bool>().is_ok(),
        (Value::String(text), "integer") if node.interpolated => text.parse::<i64>().is_ok(),
        (Value::String(text), "number") if node.interpolated => text.parse::<f64>().is_ok(),
        (Value::Seq(_), "array") => true,
        (Value::Map(_), "object") => true,
        _ => false,
    }
}

struct SchemaValidator<'a> {
    strictness: SchemaCheckMode,
    path: KeyPath,
    report: &'a mut LoadReport,
    /// Values that must be removed, because they are invalid or duplicates.
    wrong: Vec<KeyPath>,
}

impl SchemaValidator<'_> {
    fn error(&mut self, node: &Node, message: impl std::fmt::Display) {
        self.report.error_at(node.mark, &self.path, message);
        self.wrong.push(self.path.clone());
    }

    fn check(&mut self, schema: &'static Json, node: &Node) {
        let schema = resolve(schema);
        if node.directive == MergeDirective::Reset || node.waiting {
            return;
        }
        if let Some(forms) = schema.get("oneOf").and_then(Json::as_array) {
            return match forms.iter().map(resolve).find(|form| allows(form, node)) {
                Some(form) => self.check(form, node),
                None => self.wrong_type(schema, node),
            };
        }
        if !allows(schema, node) {
            return self.wrong_type(schema, node);
        }
        if self.strictness == SchemaCheckMode::Part {
            self.check_scalar(schema, node);
        }
        match &node.value {
            Value::Map(_) => self.check_mapping(schema, node),
            Value::Seq(items) => self.check_list(schema, items),
            _ => {}
        }
    }

    fn wrong_type(&mut self, schema: &'static Json, node: &Node) {
        // The merged tree is in canonical form, whose types the loader defines.
        if self.strictness == SchemaCheckMode::Whole {
            return;
        }
        let mut types = types(schema);
        types.sort_by_key(|name| *name == "null");
        let names: Vec<&str> = types
            .into_iter()
            .map(|name| match name {
                "object" => "a mapping",
                "array" => "a list",
                "string" => "text",
                "boolean" => "a boolean",
                "integer" => "a whole number",
                "number" => "a number",
                "null" => "nothing",
                other => other,
            })
            .collect();
        let expected = match names.split_last() {
            Some((last, [])) => (*last).to_owned(),
            Some((last, before)) => format!("{} or {last}", before.join(", ")),
            None => "something else".to_owned(),
        };
        let quoting = match (&node.value, names.contains(&"text")) {
            // The only text allowed here is `all`, so quoting the number would not help.
            (Value::Int(count), _) if self.path.matches("services.*.gpus") => &format!("; write [{{count: {count}}}]"),
            (Value::Bool(_) | Value::Int(_) | Value::Float(_), true) => "; put it in quotes",
            _ => "",
        };
        self.error(node, format_args!("expected {expected}, found {}{quoting}", node.kind()));
    }

    /// Checks enumerations. Ranges and patterns are checked by the table of scalars, which gives clearer messages.
    fn check_scalar(&mut self, schema: &'static Json, node: &Node) {
        if let (Some(values), Some(text)) = (schema.get("enum").and_then(Json::as_array), node.text()) {
            let values: Vec<&str> = values.iter().filter_map(Json::as_str).collect();
            if !values.contains(&text.as_str()) {
                let hint = suggestion(&text, values.iter().copied());
                self.error(node, format_args!("expected one of {}, found \"{text}\"{hint}", values.join(", ")));
            }
        }
    }

    fn check_mapping(&mut self, schema: &'static Json, node: &Node) {
        let Some(map) = node.as_map() else { return };
        let known = schema.get("properties").and_then(Json::as_object);
        let patterns = schema.get("patternProperties").and_then(Json::as_object);
        let closed = schema.get("additionalProperties") == Some(&Json::Bool(false));
        for (key, value) in map {
            self.path.push(key.as_str());
            let by_name = known.and_then(|known| known.get(key));
            let by_pattern = || {
                patterns.and_then(|patterns| {
                    patterns.iter().find(|(p, _)| matches_pattern(p, key)).map(|(_, schema)| schema)
                })
            };
            match by_name.or_else(by_pattern) {
                Some(schema) => self.check(schema, value),
                None if closed && self.strictness == SchemaCheckMode::Part => {
                    self.unknown_key(key, value, known, patterns)
                }
                None => {}
            }
            self.path.pop();
        }
        if self.strictness == SchemaCheckMode::Whole
            && let Some(required) = schema.get("required").and_then(Json::as_array)
        {
            for key in required.iter().filter_map(Json::as_str).filter(|key| !map.contains_key(*key)) {
                self.error(node, format_args!("the key \"{key}\" is missing"));
            }
        }
    }

    fn unknown_key(
        &mut self,
        key: &str,
        value: &Node,
        known: Option<&serde_json::Map<String, Json>>,
        patterns: Option<&serde_json::Map<String, Json>>,
    ) {
        self.path.pop();
        let names = known.into_iter().flat_map(|known| known.keys()).map(String::as_str);
        let free_names = patterns.is_some_and(|patterns| patterns.keys().any(|p| p != "^x-"));
        let message = if free_names && known.is_none() {
            format!("\"{key}\" is not a valid name")
        } else {
            format!("unknown key \"{key}\"{}", suggestion(key, names))
        };
        self.report.error_at(value.key, &self.path, message);
        self.path.push(key);
        self.wrong.push(self.path.clone());
    }

    fn check_list(&mut self, schema: &'static Json, items: &[Node]) {
        let unique = self.strictness == SchemaCheckMode::Part && schema.get("uniqueItems") == Some(&Json::Bool(true));
        let mut seen: HashMap<String, u32> = HashMap::new();
        for (index, item) in items.iter().enumerate() {
            let first = unique.then(|| item.to_json().to_string()).and_then(|text| {
                let first = seen.get(&text).copied().map(|line| (text.clone(), line));
                seen.entry(text).or_insert(item.mark.line);
                first
            });
            if let Some((text, line)) = &first {
                let subject = self.path.subject();
                let message =
                    format!("{subject}: {text} is a duplicate and has no effect; the first one is on line {line}");
                self.report.warn(Some(item.mark), message);
            }
            self.path.push(index.to_string());
            match (first, schema.get("items")) {
                (Some(_), _) => self.wrong.push(self.path.clone()),
                (None, Some(schema)) => self.check(schema, item),
                (None, None) => {}
            }
            self.path.pop();
        }
    }
}

fn suggestion<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> String {
    match nearest(word, candidates) {
        Some(near) => format!(", did you mean \"{near}\"?"),
        None => String::new(),
    }
}
