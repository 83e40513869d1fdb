//! Parses definition files: headers such as `Bootstrap: docker`, and sections that begin with `%`.

use std::collections::BTreeMap;

use crate::container::app;

/// One stage of a definition: everything from a `Bootstrap:` line to the next.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DefinitionStage {
    /// The header's entries, with keys in lower case.
    pub header: BTreeMap<String, String>,
    /// Scripts by the name of their section; several with the same name are joined.
    pub sections: BTreeMap<String, DefinitionSection>,
    pub files: Vec<FilesSection>,
    pub labels: BTreeMap<String, String>,
    /// The apps, in the order in which they first occur.
    pub apps: Vec<ScifApp>,
}

/// A part of an image with its own programs and run script, from sections such as `%apprun NAME`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ScifApp {
    pub name: String,
    pub sections: BTreeMap<String, DefinitionSection>,
    /// The files to copy, each as a source and a possibly empty target in the app's directory.
    pub files: Vec<(String, String)>,
    pub labels: BTreeMap<String, String>,
}

/// A section's text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DefinitionSection {
    /// The text after the section's name, such as `-c /bin/bash`.
    pub options: String,
    pub text: String,
}

/// A `%files` section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FilesSection {
    /// The stage from which the files come; `None` for the host.
    pub from: Option<String>,
    /// The files to copy, each as a source and a possibly empty target.
    pub files: Vec<(String, String)>,
}

/// Why a definition cannot be used.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum DefinitionError {
    #[error("line {0}: expected \"KEY: VALUE\" or a section that begins with %")]
    Header(usize),
    #[error("line {0}: unknown key {1:?}; expected one of {keys}", keys = HEADER_KEYS.join(", "))]
    Key(usize, String),
    #[error("line {0}: unknown section %{1}; expected one of {sections}", sections = SECTION_NAMES.join(", "))]
    Section(usize, String),
    #[error("line {0}: %{1} needs the name of an app, such as: %{1} plot (letters, digits and \"_-.+\")")]
    App(usize, String),
    #[error("the variable {0} has no value: use --build-arg {0}=VALUE, or set it in %arguments")]
    Variable(String),
    #[error("the definition has no \"Bootstrap:\" line")]
    Empty,
}

/// The known header keys. The last ones belong to unsupported sources, which are rejected later with a better message.
const HEADER_KEYS: [&str; 16] = [
    "bootstrap",
    "from",
    "registry",
    "namespace",
    "stage",
    "fingerprints",
    "include",
    "mirrorurl",
    "osversion",
    "updateurl",
    "library",
    "product",
    "user",
    "regcode",
    "confurl",
    "setopt",
];
const SECTION_NAMES: [&str; 11] =
    ["arguments", "environment", "files", "help", "labels", "post", "pre", "runscript", "setup", "startscript", "test"];
/// Sections that belong to the app whose name follows.
const APP_SECTIONS: [&str; 8] =
    ["appenv", "appfiles", "apphelp", "appinstall", "applabels", "apprun", "appstart", "apptest"];

/// Replaces `{{ NAME }}` by the variable's value. `given` are from the command line, and override `%arguments`.
pub(crate) fn substitute_variables(text: &str, given: &BTreeMap<String, String>) -> Result<String, DefinitionError> {
    let mut values = BTreeMap::new();
    let mut is_inside = false;
    for line in text.lines().map(str::trim) {
        if let Some(section) = line.strip_prefix('%') {
            is_inside = section.trim_start().to_ascii_lowercase().starts_with("arguments");
        } else if is_inside
            && !line.starts_with('#')
            && let Some((name, value)) = line.split_once('=')
        {
            values.insert(name.trim().to_owned(), value.trim().trim_matches('"').to_owned());
        }
    }
    values.extend(given.clone());
    let mut filled = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        if line.trim_start().starts_with('#') && !line.trim_start().starts_with("#!") {
            filled.push_str(line);
            continue;
        }
        let mut rest = line.to_owned();
        // Values can refer to other variables, so limit the number of replacements.
        for _ in 0..100 {
            let Some((before, name, after)) = variable(&rest) else { break };
            let value = values.get(name).ok_or_else(|| DefinitionError::Variable(name.to_owned()))?;
            filled.push_str(before);
            rest = format!("{value}{after}");
        }
        filled.push_str(&rest);
    }
    Ok(filled)
}

/// Finds the first `{{ NAME }}`.
fn variable(text: &str) -> Option<(&str, &str, &str)> {
    text.match_indices("{{").find_map(|(at, braces)| {
        let (name, after) = text[at + braces.len()..].split_once("}}")?;
        let name = name.trim();
        let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        is_name.then_some((&text[..at], name, after))
    })
}

/// Parses a definition whose variables have been filled in.
pub(crate) fn parse(text: &str) -> Result<Vec<DefinitionStage>, DefinitionError> {
    let mut stages: Vec<DefinitionStage> = Vec::new();
    let mut section: Option<(String, DefinitionSection)> = None;
    // A header line that ends with a backslash continues on the next line.
    let mut open: Option<(String, String)> = None;
    for (number, line) in text.lines().enumerate().map(|(index, line)| (index + 1, line)) {
        let trimmed = line.trim();
        let is_stage = trimmed.get(..10).is_some_and(|start| start.eq_ignore_ascii_case("bootstrap:"));
        if (is_stage || trimmed.starts_with('%'))
            && let (Some(stage), Some(done)) = (stages.last_mut(), section.take())
        {
            stage.end(done);
        }
        if is_stage {
            stages.push(DefinitionStage::default());
        }
        if let Some(head) = trimmed.strip_prefix('%') {
            let (name, options) = head.split_once(char::is_whitespace).unwrap_or((head, ""));
            let name = name.to_ascii_lowercase();
            let is_app = APP_SECTIONS.contains(&name.as_str());
            if !is_app && !SECTION_NAMES.contains(&name.as_str()) {
                return Err(DefinitionError::Section(number, name));
            }
            if stages.is_empty() {
                return Err(DefinitionError::Empty);
            }
            let options = options.split('#').next().unwrap_or_default().trim().to_owned();
            if is_app && !app::is_valid_app_name(&options) {
                return Err(DefinitionError::App(number, name));
            }
            section = Some((name, DefinitionSection { options, text: String::new() }));
        } else if let Some((_, section)) = &mut section {
            section.text.push_str(line);
            section.text.push('\n');
        } else if !trimmed.is_empty() && !trimmed.starts_with('#') {
            let stage = stages.last_mut().ok_or(DefinitionError::Empty)?;
            let text = trimmed.split('#').next().unwrap_or_default().trim_end();
            let (key, value) = match open.take() {
                Some((key, before)) => (key, before + text),
                None => {
                    let (key, value) = text.split_once(':').ok_or(DefinitionError::Header(number))?;
                    (key.trim().to_ascii_lowercase(), value.trim().to_owned())
                }
            };
            if !HEADER_KEYS.contains(&key.as_str()) {
                return Err(DefinitionError::Key(number, key));
            }
            if let Some(value) = value.strip_suffix('\\') {
                open = Some((key, value.to_owned()));
            } else {
                stage.header.insert(key, value);
            }
        }
    }
    if let (Some(stage), Some(done)) = (stages.last_mut(), section) {
        stage.end(done);
    }
    if stages.is_empty() { Err(DefinitionError::Empty) } else { Ok(stages) }
}

impl DefinitionStage {
    fn end(&mut self, (name, section): (String, DefinitionSection)) {
        match name.as_str() {
            "files" => {
                let from = section.options.strip_prefix("from").map(|stage| stage.trim().to_owned());
                self.files.push(FilesSection { from, files: files(&section.text) });
            }
            "labels" => self.labels.extend(labels(&section.text)),
            name if APP_SECTIONS.contains(&name) => self.app(&section.options).end(name, section.text),
            _ => {
                let known = self.sections.entry(name).or_default();
                known.text.push_str(&section.text);
                if !section.options.is_empty() {
                    known.options = section.options;
                }
            }
        }
    }

    /// Returns the app with this name, which is created if it is new.
    fn app(&mut self, name: &str) -> &mut ScifApp {
        let place = self.apps.iter().position(|app| app.name == name).unwrap_or_else(|| {
            self.apps.push(ScifApp { name: name.to_owned(), ..ScifApp::default() });
            self.apps.len() - 1
        });
        &mut self.apps[place]
    }

    /// Returns the script of a section, unless it is missing or empty.
    pub fn script(&self, name: &str) -> Option<&DefinitionSection> {
        self.sections.get(name).filter(|section| !section.text.trim().is_empty())
    }
}

impl ScifApp {
    fn end(&mut self, name: &str, text: String) {
        match name {
            "appfiles" => self.files.extend(files(&text)),
            "applabels" => self.labels.extend(labels(&text)),
            _ => self.sections.entry(name.to_owned()).or_default().text.push_str(&text),
        }
    }

    /// Returns the script of a section, unless it is missing or empty.
    pub fn script(&self, name: &str) -> Option<&DefinitionSection> {
        self.sections.get(name).filter(|section| !section.text.trim().is_empty())
    }
}

/// Parses lines with a source and, optionally, a target.
fn files(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let pair = |line: &str| {
        let mut words = words(line).into_iter();
        (words.next().unwrap_or_default(), words.next().unwrap_or_default())
    };
    lines.map(pair).collect()
}

/// Parses lines with a name, a space and a value.
pub(crate) fn labels(text: &str) -> BTreeMap<String, String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let pair = |line: &str| {
        let (name, value) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        (name.to_owned(), value.trim().to_owned())
    };
    lines.map(pair).collect()
}

/// Splits a line at spaces that are not in quotes.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut quote, mut is_open) = (Vec::new(), None, false);
    for c in line.chars() {
        match (c, quote) {
            (c, Some(open)) if c == open => quote = None,
            ('"' | '\'', None) => {
                quote = Some(c);
                if !is_open {
                    words.push(String::new());
                    is_open = true;
                }
            }
            (c, None) if c.is_whitespace() => is_open = false,
            (c, _) => {
                if !is_open {
                    words.push(String::new());
                    is_open = true;
                }
                words.last_mut().expect("there is a current word").push(c);
            }
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_DEFINITION: &str = r#"# A comment
Bootstrap: docker
From: debian:{{ VERSION }} # the base
Stage: build

%arguments
    VERSION=12
    WHO="{{ VERSION }} people"

%files
    a.txt
    "b c.txt" /opt/b

%post -c /bin/bash
    echo {{ WHO }}
# {{ NOBODY }} reads this
    awk '{ print }'

BootStrap: localimage
From: /a/b\
    /c.sif
%files from build
    /opt/b /opt/
%labels
    Author  Me and you
%POST
    one
%post
    two
"#;

    #[test]
    fn definitions_are_parsed() {
        let given = BTreeMap::from([("VERSION".to_owned(), "13".to_owned())]);
        let stages = parse(&substitute_variables(SAMPLE_DEFINITION, &given).unwrap()).unwrap();
        let [first, second] = &stages[..] else { panic!("{stages:?}") };
        assert_eq!((first.header["from"].as_str(), first.header["stage"].as_str()), ("debian:13", "build"));
        assert_eq!(first.files[0].files, [("a.txt".into(), String::new()), ("b c.txt".into(), "/opt/b".into())]);
        let post = first.script("post").unwrap();
        assert_eq!(post.options, "-c /bin/bash");
        assert!(post.text.contains("echo 13 people\n# {{ NOBODY }} reads this\n    awk '{ print }'"), "{}", post.text);
        assert_eq!(second.header["from"], "/a/b/c.sif");
        assert_eq!(second.files[0].from.as_deref(), Some("build"));
        assert_eq!(second.labels["Author"], "Me and you");
        assert_eq!(second.script("post").unwrap().text, "    one\n    two\n");
    }

    #[test]
    fn invalid_definitions_have_clear_errors() {
        for (text, wanted) in [
            ("", DefinitionError::Empty),
            ("%post\necho", DefinitionError::Empty),
            ("Bootstrap: docker\nFrom", DefinitionError::Header(2)),
            ("Bootstrap: docker\nForm: x", DefinitionError::Key(2, "form".into())),
            ("Bootstrap: docker\n%pots\n", DefinitionError::Section(2, "pots".into())),
            ("Bootstrap: docker\n%apprun\n", DefinitionError::App(2, "apprun".into())),
            ("Bootstrap: docker\n%apprun ../x\n", DefinitionError::App(2, "apprun".into())),
            ("Bootstrap: docker\n%apprum x\n", DefinitionError::Section(2, "apprum".into())),
        ] {
            assert_eq!(parse(text).unwrap_err(), wanted, "{text}");
        }
        assert_eq!(
            substitute_variables("From: {{X}}", &BTreeMap::new()).unwrap_err(),
            DefinitionError::Variable("X".into())
        );
    }
}
