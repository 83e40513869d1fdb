//! Tables of the loader's rules. Their keys are paths in which `*` matches any single step.

use std::collections::HashMap;

/// Rules by pattern. They are looked up by the pattern's number of steps and its last step.
pub(super) struct PatternTable<T: 'static>(HashMap<(usize, &'static str), Vec<&'static (&'static str, T)>>);

impl<T: Copy> PatternTable<T> {
    pub fn new(rules: &'static [(&'static str, T)]) -> PatternTable<T> {
        let mut table: HashMap<_, Vec<_>> = HashMap::new();
        for rule in rules {
            let steps = rule.0.split('.').count();
            let last = rule.0.rsplit('.').next().unwrap_or_default();
            table.entry((steps, last)).or_default().push(rule);
        }
        PatternTable(table)
    }

    /// Returns the rule whose pattern matches the path.
    pub fn get(&self, path: &KeyPath) -> Option<T> {
        let last = path.0.last()?;
        [last.as_str(), "*"]
            .into_iter()
            .filter_map(|end| self.0.get(&(path.0.len(), end)))
            .flatten()
            .find(|(pattern, _)| path.matches(pattern))
            .map(|(_, rule)| *rule)
    }
}

/// The steps from the root of a file to a value.
#[derive(Debug, Clone, Default)]
pub(super) struct KeyPath(Vec<String>);

impl KeyPath {
    pub fn push(&mut self, step: impl Into<String>) {
        self.0.push(step.into());
    }

    pub fn pop(&mut self) {
        self.0.pop();
    }

    pub fn steps(&self) -> &[String] {
        &self.0
    }

    /// Returns whether the path matches a pattern such as `services.*.ports`.
    pub fn matches(&self, pattern: &str) -> bool {
        let mut wanted = pattern.split('.');
        self.0.iter().all(|step| wanted.next().is_some_and(|w| w == "*" || w == step)) && wanted.next().is_none()
    }

    /// Returns whether a key of the mapping at this path is an extension, rather than a name chosen by the user.
    pub fn is_extension(&self, key: &str) -> bool {
        const USER_NAMED_MAPPINGS: [&str; 4] =
            ["services.*.depends_on", "services.*.models", "services.*.networks", "services.*.ulimits"];
        key.starts_with("x-") && self.0.len() != 1 && !USER_NAMED_MAPPINGS.iter().any(|pattern| self.matches(pattern))
    }

    /// Returns the subject with which an error at this path begins: `service "web": ports[0].target`.
    pub fn subject(&self) -> String {
        subject(self.0.iter().map(String::as_str))
    }
}

pub(super) fn subject<'a>(steps: impl IntoIterator<Item = &'a str>) -> String {
    let mut steps = steps.into_iter();
    let Some(top) = steps.next() else { return String::new() };
    let mut text = String::new();
    let kind = match top {
        "services" => Some("service"),
        "networks" => Some("network"),
        "volumes" => Some("volume"),
        "secrets" => Some("secret"),
        "configs" => Some("config"),
        "models" => Some("model"),
        _ => None,
    };
    match (kind, kind.and_then(|_| steps.next())) {
        (Some(kind), Some(name)) => text.push_str(&format!("{kind} \"{name}\"")),
        _ => text.push_str(top),
    }
    let mut first = kind.is_some();
    for step in steps {
        if step.bytes().all(|b| b.is_ascii_digit()) {
            text.push_str(&format!("[{step}]"));
        } else {
            text.push_str(if first { ": " } else { "." });
            text.push_str(step);
        }
        first = false;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_paths_match_patterns_and_format_error_subjects() {
        let mut path = KeyPath::default();
        for step in ["services", "web", "ports", "0", "target"] {
            path.push(step);
        }
        assert!(path.matches("services.*.ports.*.target"));
        assert!(!path.matches("services.*.ports"));
        assert!(!path.matches("services.*.ports.*.target.x"));
        assert_eq!(path.subject(), "service \"web\": ports[0].target");
        assert_eq!(subject(["include", "0"]), "include[0]");
        assert_eq!(subject(["services"]), "services");
    }
}
