//! `.dockerignore`: decides which paths of a context are left out, by the rules of Docker's own client.

use regex::Regex;

use super::{Error, SourcePos, Span, limits};

/// The rules of a file in their order; the last one that matches a path or a directory above it decides.
#[derive(Clone, Debug, Default)]
pub struct IgnoreFile {
    rules: Vec<IgnoreRule>,
}

#[derive(Clone, Debug)]
struct IgnoreRule {
    /// Whether the rule is an exception (`!pattern`), which includes the paths that it matches.
    keep: bool,
    regex: Regex,
    /// Only for rules that keep: the components of the pattern, with `None` for one that matches any number of
    /// directories.
    parts: Vec<Option<Regex>>,
}

/// Which rules match a directory, so that they need not be checked again for its contents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleMatches(Vec<bool>);

/// Returns the ignore files for a Dockerfile, of which the first existing one is used: `NAME.dockerignore` beside the
/// Dockerfile, then `.dockerignore` at the context's root.
pub fn ignore_file_names(dockerfile: &str) -> [String; 2] {
    [format!("{dockerfile}.dockerignore"), ".dockerignore".to_owned()]
}

/// A pattern that does not have the syntax of `.dockerignore`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPattern(String);

impl IgnoreFile {
    /// Parses a file; `name` is its name in errors.
    ///
    /// # Errors
    /// If a pattern has an unclosed `[`, a descending range, or is a lone `!`, or if the file is too large.
    pub fn parse(name: &str, text: &str) -> Result<Self, Error> {
        limits::check(name, text.as_bytes(), limits::MAX_IGNORE_LINES)?;

        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let mut rules = Vec::new();
        for (index, line) in text.lines().enumerate() {
            if line.starts_with('#') || line.trim().is_empty() {
                continue;
            }
            let rule = IgnoreRule::read(line.trim()).map_err(|message| {
                let start = SourcePos { line: index as u32 + 1, column: 1 };
                let end = SourcePos { line: start.line, column: 1 + line.chars().count() as u32 };
                Error::at(Span { start, end }, message).in_file(name)
            })?;
            rules.extend(rule);
        }
        Ok(Self { rules })
    }

    /// Creates the rules from patterns, for `COPY --exclude`.
    ///
    /// # Errors
    /// As [`IgnoreFile::parse`], as a message without a position.
    pub fn from_patterns<'a>(patterns: impl IntoIterator<Item = &'a str>) -> Result<Self, InvalidPattern> {
        let mut rules = Vec::new();
        for pattern in patterns {
            rules.extend(IgnoreRule::read(pattern.trim()).map_err(InvalidPattern)?);
        }
        Ok(Self { rules })
    }

    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns whether a path relative to the context (`a/b`, without `./`) is left out.
    pub fn is_ignored(&self, path: &str) -> bool {
        let mut matches = RuleMatches::default();
        for end in path.match_indices('/').map(|(at, _)| at).chain([path.len()]) {
            matches = self.match_child(&matches, path.get(..end).unwrap_or_default());
        }
        self.ignores(&matches)
    }

    /// Returns the rules that match a path, based on those of its directory (`RuleMatches::default()` at the root).
    pub fn match_child(&self, parent: &RuleMatches, path: &str) -> RuleMatches {
        let above = |index: usize| parent.0.get(index).copied().unwrap_or(false);
        let matched = |(index, rule): (usize, &IgnoreRule)| above(index) || rule.regex.is_match(path);
        RuleMatches(self.rules.iter().enumerate().map(matched).collect())
    }

    /// Returns whether a path with these matches is left out.
    pub fn ignores(&self, matches: &RuleMatches) -> bool {
        let decided = self.rules.iter().zip(&matches.0).rfind(|(_, matched)| **matched);
        decided.is_some_and(|(rule, _)| !rule.keep)
    }

    /// Returns whether a `!` rule may keep something below an ignored directory, which must then be walked.
    pub fn may_keep_below(&self, directory: &str) -> bool {
        let components: Vec<&str> = directory.split('/').collect();
        self.rules.iter().filter(|rule| rule.keep).any(|rule| rule.may_match_below(&components))
    }
}

impl IgnoreRule {
    fn read(line: &str) -> Result<Option<Self>, String> {
        let (keep, pattern) = match line.strip_prefix('!') {
            Some(pattern) => (true, pattern.trim()),
            None => (false, line),
        };
        if pattern.is_empty() {
            return match keep {
                true => Err("found ! with no pattern after it".to_owned()),
                false => Ok(None),
            };
        }
        let cleaned = clean(pattern);
        if cleaned == "." {
            // The root always exists, so such a rule has no effect.
            return Ok(None);
        }
        let wrong = || format!("found the pattern {pattern:?}, expected a [range] that is closed and ascending");
        let regex = Regex::new(&expression(&cleaned)).map_err(|_| wrong())?;
        let part = |part: &str| match part.contains("**") {
            true => Ok(None),
            false => Regex::new(&expression(part)).map(Some).map_err(|_| wrong()),
        };
        let parts = if keep { cleaned.split('/').map(part).collect::<Result<_, _>>()? } else { Vec::new() };
        Ok(Some(Self { keep, regex, parts }))
    }

    fn may_match_below(&self, directory: &[&str]) -> bool {
        for (part, name) in self.parts.iter().zip(directory) {
            match part {
                None => return true,
                Some(regex) if !regex.is_match(name) => return false,
                Some(_) => {}
            }
        }
        true
    }
}

/// Removes `.`, redundant slashes, and each `..` that can be resolved.
fn clean(pattern: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    let rooted = pattern.starts_with('/');
    for part in pattern.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            ".." if rooted => {}
            part => parts.push(part),
        }
    }
    if parts.is_empty() { ".".to_owned() } else { parts.join("/") }
}

/// Converts the pattern to a regular expression: `*` and `?` stop at slashes, `**` does not, `[…]` is a class, `\`
/// escapes.
fn expression(pattern: &str) -> String {
    let mut out = String::from("(?s)^");
    let mut chars = pattern.chars().peekable();
    let mut in_class = false;
    while let Some(c) = chars.next() {
        match c {
            ']' if in_class => {
                in_class = false;
                out.push(']');
            }
            '\\' => out.push_str(&regex::escape(&chars.next().map_or_else(|| "\\".to_owned(), String::from))),
            '[' if in_class => out.push_str("\\["),
            '&' | '~' if in_class => out.extend(['\\', c]),
            c if in_class => out.push(c),
            '[' => {
                in_class = true;
                out.push('[');
            }
            '*' if chars.next_if_eq(&'*').is_some() => {
                while chars.next_if_eq(&'*').is_some() {}
                match (chars.next_if_eq(&'/'), chars.peek()) {
                    (_, None) => out.push_str(".*"),
                    _ => out.push_str("(.*/)?"),
                }
            }
            '*' => out.push_str("[^/]*"),
            '?' => out.push_str("[^/]"),
            c => out.push_str(&regex::escape(c.encode_utf8(&mut [0; 4]))),
        }
    }
    out.push('$');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ignored(rules: &str, path: &str) -> bool {
        IgnoreFile::parse(".dockerignore", rules).unwrap().is_ignored(path)
    }

    #[test]
    fn ignore_patterns_match_as_in_go() {
        for (rules, path, expected) in [
            ("a", "a", true),
            ("a", "a/b/c", true),
            ("a", "b/a", false),
            ("/a", "a", true),
            ("./a/../b/", "b/x", true),
            ("*.md", "x.md", true),
            ("*.md", "d/x.md", false),
            ("**/*.md", "d/e/x.md", true),
            ("**/*.md", "x.md", true),
            ("a/**", "a/b/c", true),
            ("a/**", "a", false),
            ("**", "x/y", true),
            ("a/**/z", "a/z", true),
            ("a/**/z", "a/b/c/z", true),
            ("*/temp*", "some/temporary.txt", true),
            ("*/temp*", "temporary.txt", false),
            ("temp?", "tempa", true),
            ("temp?", "temp/", false),
            ("[a-c].txt", "b.txt", true),
            ("[^a-c].txt", "b.txt", false),
            ("a\\*b", "a*b", true),
            ("a\\*b", "axb", false),
            ("a.b", "axb", false),
            ("# comment\n  \n  a  ", "a", true),
            (".", "a", false),
            ("*\n!keep\n!keep2/**", "keep/x", false),
            ("*\n!keep", "other", true),
            ("*.md\n!README*.md\nREADME-secret.md", "README-secret.md", true),
            ("*.md\n!README*.md\nREADME-secret.md", "README.md", false),
            ("*.md\nREADME-secret.md\n!README*.md", "README-secret.md", false),
            ("node_modules\n!node_modules/a", "node_modules/a/b", false),
            ("node_modules\n!node_modules/a", "node_modules/b", true),
            ("! b\n*", "b", true),
            ("..", "a", false),
        ] {
            assert_eq!(ignored(rules, path), expected, "{rules:?} {path}");
        }
    }

    #[test]
    fn directory_is_walked_only_if_a_negation_can_match_below() {
        let rules = IgnoreFile::parse("i", "*\n!src/*/lib\n!**/x.md\n").unwrap();
        assert!(rules.may_keep_below("any"));
        let rules = IgnoreFile::parse("i", "*\n!src/*/lib").unwrap();
        assert!(rules.may_keep_below("src") && rules.may_keep_below("src/a") && rules.may_keep_below("src/a/lib"));
        assert!(!rules.may_keep_below("other") && !rules.may_keep_below("src/a/bin"));
        assert!(!IgnoreFile::parse("i", "*").unwrap().may_keep_below("src"));
    }

    #[test]
    fn invalid_pattern_error_has_line_number() {
        let error = |text| IgnoreFile::parse("x.dockerignore", text).unwrap_err().to_string();
        assert!(error("a\n[b").starts_with("x.dockerignore:2:1: found the pattern \"[b\""));
        assert!(error("!").contains("found ! with no pattern"));
        assert!(error("[z-a]").contains("expected a [range]"));
    }

    proptest::proptest! {
        #[test]
        fn ignore_matching_never_panics(rules in "[!*?/a-c.\\[\\]\\\\^&~|-]{0,20}", path in "[a-c/.]{0,10}") {
            if let Ok(file) = IgnoreFile::parse("i", &rules) {
                file.is_ignored(&path);
                file.may_keep_below(&path);
            }
        }
    }
}
