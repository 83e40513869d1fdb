//! Fills in the placeholders of a service's definition whose values differ from task to task, such as
//! `{{.Node.Hostname}}`.
//!
//! This supports a small subset of Go's templates: fields, `index`, and in templated configs and secrets `env`,
//! `secret` and `config`. Any other expression is reported as an error, and is never left in the text.

use std::collections::BTreeMap;

use hoist_proto::spec::{ContainerSpec, Task};

/// A callback that evaluates a template function, given its name and its argument.
type TemplateFunctions<'a> = dyn Fn(&str, &str) -> Option<String> + Sync + 'a;

/// The values of the placeholders.
pub(super) struct TemplateValues<'a> {
    fields: BTreeMap<&'static str, String>,
    /// The service's labels, and the container's for names that the service does not have.
    labels: [&'a BTreeMap<String, String>; 2],
    /// Evaluates functions; `None` where they are not allowed.
    functions: Option<&'a TemplateFunctions<'a>>,
}

impl<'a> TemplateValues<'a> {
    pub(super) fn new(task: &'a Task, hostname: String, architecture: String) -> Self {
        let node = task.node.as_ref().map(ToString::to_string).unwrap_or_default();
        let slot = if task.slot == 0 { node.clone() } else { task.slot.to_string() };
        let fields = BTreeMap::from([
            (".Service.ID", task.service.to_string()),
            (".Service.Name", task.service_name.to_string()),
            (".Node.ID", node),
            (".Node.Hostname", hostname),
            (".Node.Platform.OS", "linux".to_owned()),
            (".Node.Platform.Architecture", architecture),
            (".Task.ID", task.id.to_string()),
            (".Task.Name", task.name.clone()),
            (".Task.Slot", slot),
        ]);
        Self { fields, labels: [&task.spec.service_labels, &task.spec.container.labels], functions: None }
    }

    /// Returns the same values, with functions for the contents of configs and secrets.
    pub(super) fn with_functions<'b>(&'b self, functions: &'b TemplateFunctions<'b>) -> TemplateValues<'b> {
        TemplateValues { fields: self.fields.clone(), labels: self.labels, functions: Some(functions) }
    }

    /// Returns a text with its placeholders filled in.
    pub(super) fn expand(&self, text: &str) -> Result<String, String> {
        let mut out = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("{{") {
            let Some((inside, after)) = after.split_once("}}") else {
                return Err(format!("template {text:?}: {{{{ is not closed"));
            };
            let (cut_before, inside) = match inside.strip_prefix('-') {
                Some(inside) => (true, inside),
                None => (false, inside),
            };
            let (cut_after, inside) = match inside.strip_suffix('-') {
                Some(inside) => (true, inside),
                None => (false, inside),
            };
            out.push_str(if cut_before { before.trim_end() } else { before });
            out.push_str(&self.value(inside.trim())?);
            rest = if cut_after { after.trim_start() } else { after };
        }
        out.push_str(rest);
        Ok(out)
    }

    fn value(&self, inside: &str) -> Result<String, String> {
        let unknown = || format!("template {{{{{inside}}}}}: unknown placeholder");
        if let Some(value) = self.fields.get(inside) {
            return Ok(value.clone());
        }
        let words = words(inside).ok_or_else(unknown)?;
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        match words.as_slice() {
            ["index", ".Service.Labels", label] => {
                Ok(self.labels.iter().find_map(|labels| labels.get(*label)).cloned().unwrap_or_default())
            }
            [name @ ("env" | "secret" | "config"), argument] => {
                let functions = self.functions.ok_or_else(unknown)?;
                let found = functions(name, argument);
                found.ok_or_else(|| format!("template {{{{{inside}}}}}: the service has no {name} {argument:?}"))
            }
            _ => Err(unknown()),
        }
    }

    /// Fills in the placeholders in variables, the hostname and mounts.
    ///
    /// The texts of a compose file may contain braces for other programs, so only known placeholders are filled in
    /// there.
    pub(super) fn fill(&self, spec: &mut ContainerSpec, strictly: bool) -> Result<(), String> {
        let sources = spec.mounts.iter_mut().flat_map(|mount| mount.source.iter_mut().chain([&mut mount.target]));
        let texts = spec.env.iter_mut().chain(spec.hostname.iter_mut()).chain(sources);
        for text in texts.filter(|text| text.contains("{{")) {
            match self.expand(text) {
                Ok(filled) => *text = filled,
                Err(error) if strictly => return Err(error),
                Err(_) => {}
            }
        }
        Ok(())
    }
}

/// Splits a text into words, which may be in double quotes; returns `None` if a quote is not closed.
fn words(text: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => rest.split_once(' ').unwrap_or((rest, "")),
        };
        words.push(word.to_owned());
        rest = after.trim_start();
    }
    Some(words)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::task;

    #[test]
    fn template_placeholders_are_expanded() {
        let task = task();
        let values = TemplateValues::new(&task, "box".into(), "amd64".into());
        let filled = values.expand("{{.Service.Name}}-{{ .Task.Slot }}@{{.Node.Hostname}} {x}").unwrap();
        assert_eq!(filled, "web-2@box {x}");
        for text in [
            "{{.Task.Slot",
            "{{.Nope}}",
            "{{if .Task.Slot}}x{{end}}",
            "{{secret \"x\"}}",
            "{{index .Service.Labels \"x}}",
        ] {
            assert!(values.expand(text).is_err(), "{text}");
        }
        let functions = |name: &str, argument: &str| (argument == "key").then(|| format!("<{name}>"));
        let values = values.with_functions(&functions);
        assert_eq!(values.expand("a {{- secret \"key\" -}} b").unwrap(), "a<secret>b");
        assert!(values.expand("{{env \"x\"}}").unwrap_err().contains("no env \"x\""));
    }

    #[test]
    fn unknown_braces_in_compose_files_are_preserved() {
        let task = task();
        let values = TemplateValues::new(&task, "box".into(), "amd64".into());
        let mut spec = ContainerSpec {
            env: vec!["A={{.Other}}".into(), "B={{.Task.Slot}}".into()],
            hostname: Some("h{{.Task.Slot}}".into()),
            ..ContainerSpec::default()
        };
        assert!(values.fill(&mut spec.clone(), true).unwrap_err().contains(".Other"));
        values.fill(&mut spec, false).unwrap();
        assert_eq!(spec.env, ["A={{.Other}}", "B=2"]);
        assert_eq!(spec.hostname.as_deref(), Some("h2"));
    }
}
