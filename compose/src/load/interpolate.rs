//! Replaces the variables in a file's values before anything else is done with them (12-interpolation.md). Keys do not
//! change.

use std::collections::BTreeMap;

use indexmap::IndexMap;

use super::node::{Node, Value};
use super::pattern::KeyPath;
use super::report::LoadReport;
use super::template::{self, VariableReference, VariableSource};

/// The variables that the files reference, by name, each as in its first occurrence.
pub(super) type ReferencedVariables = BTreeMap<String, VariableReference>;

/// The maximum total size in bytes of all texts with variables, after expansion, in all files.
const MAX_EXPANDED_BYTES: usize = 64 << 20;

struct InterpolationScope<'a> {
    environment: &'a IndexMap<String, String>,
    mentioned: &'a mut ReferencedVariables,
    unset: Vec<String>,
}

impl VariableSource for InterpolationScope<'_> {
    fn get(&self, name: &str) -> Option<String> {
        self.environment.get(name).cloned()
    }

    fn unset(&mut self, name: &str) {
        self.unset.push(name.to_owned());
    }

    fn mentioned(&mut self, variable: VariableReference) {
        self.mentioned.entry(variable.name.clone()).or_insert(variable);
    }
}

/// Replaces the variables of every text in a tree. `total` counts the bytes of expanded texts.
pub(super) fn interpolate(
    node: &mut Node,
    environment: &IndexMap<String, String>,
    mentioned: &mut ReferencedVariables,
    total: &mut usize,
    report: &mut LoadReport,
) {
    let mut scope = InterpolationScope { environment, mentioned, unset: Vec::new() };
    walk(node, &mut KeyPath::default(), &mut scope, total, report);
}

fn walk(
    node: &mut Node,
    path: &mut KeyPath,
    scope: &mut InterpolationScope<'_>,
    total: &mut usize,
    report: &mut LoadReport,
) {
    match &mut node.value {
        // The error was already reported when the limit was exceeded.
        Value::String(text) if text.contains('$') && *total > MAX_EXPANDED_BYTES => text.clear(),
        Value::String(text) if text.contains('$') => {
            match template::expand(text, scope) {
                Ok(expanded) => {
                    *total += expanded.len();
                    if *total > MAX_EXPANDED_BYTES {
                        let most = MAX_EXPANDED_BYTES >> 20;
                        let message = format!("interpolated values expand to more than {most} MiB in total");
                        report.error_at(node.mark, path, message);
                    }
                    node.interpolated = expanded != *text;
                    *text = expanded;
                }
                Err(error) => report.error_at(node.mark, path, error),
            }
            for name in scope.unset.drain(..) {
                report.warn(None, format!("the variable {name} is not set; using an empty value"));
            }
        }
        Value::Map(map) => {
            for (key, value) in map.iter_mut() {
                path.push(key.as_str());
                walk(value, path, scope, total, report);
                path.pop();
            }
        }
        Value::Seq(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                path.push(index.to_string());
                walk(item, path, scope, total, report);
                path.pop();
            }
        }
        _ => {}
    }
}

/// Records the variables in a tree, and marks the texts that contain them.
pub(super) fn collect_variables(node: &mut Node, mentioned: &mut ReferencedVariables) {
    let environment = IndexMap::new();
    let mut scope = InterpolationScope { environment: &environment, mentioned, unset: Vec::new() };
    look(node, &mut scope);
}

fn look(node: &mut Node, scope: &mut InterpolationScope<'_>) {
    match &mut node.value {
        // Missing or malformed variables do not matter here.
        Value::String(text) if text.contains('$') => {
            let _ = template::expand(text, scope);
            node.waiting = true;
        }
        Value::Map(map) => map.values_mut().for_each(|value| look(value, scope)),
        Value::Seq(items) => items.iter_mut().for_each(|item| look(item, scope)),
        _ => {}
    }
}
