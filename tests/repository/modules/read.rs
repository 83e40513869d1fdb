//! Reads which modules a crate's source files use, without compiling them.
//!
//! It parses only as much of Rust's grammar as necessary: comments and literals, `use` with nested braces, and paths
//! that begin with `crate`, `super` or `self`. Code that is only compiled for tests is left out.

use std::path::{Path, PathBuf};

/// A module's path from its crate's root; empty for the root.
pub type ModulePath = Vec<String>;

/// One place where a file names a path of its own crate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathUse {
    /// The path from the crate's root.
    pub path: ModulePath,
    /// The name that an import gives to the path's end.
    pub name: Option<String>,
    pub line: usize,
}

/// A source file of a crate.
#[derive(Debug)]
pub struct SourceFile {
    pub file: PathBuf,
    pub module: ModulePath,
    pub uses: Vec<PathUse>,
    /// The modules that this one declares for tests only.
    tests: Vec<ModulePath>,
}

/// Reads all source files below a crate's root directory, except those for tests.
pub fn sources(root: &Path) -> Vec<SourceFile> {
    let mut sources: Vec<SourceFile> = files(root).into_iter().map(|file| source(root, file)).collect();
    let tests: Vec<ModulePath> = sources.iter().flat_map(|source| source.tests.clone()).collect();
    sources.retain(|source| !tests.iter().any(|test| source.module.starts_with(test)));
    sources
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let mut entries: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    let (directories, files): (Vec<_>, Vec<_>) = entries.into_iter().partition(|path| path.is_dir());
    let files = files.into_iter().filter(|file| file.extension().is_some_and(|end| end == "rs"));
    files.chain(directories.iter().flat_map(|directory| self::files(directory))).collect()
}

fn source(root: &Path, file: PathBuf) -> SourceFile {
    let mut module: ModulePath = file
        .strip_prefix(root)
        .unwrap()
        .with_extension("")
        .iter()
        .map(|part| part.to_str().unwrap().to_owned())
        .collect();
    if module.last().is_some_and(|last| last == "mod") || module == ["lib"] || module == ["main"] {
        module.pop();
    }
    let text = std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let mut reader = UseParser::new(&text, module.clone());
    reader.read();
    SourceFile { file, module, uses: reader.uses, tests: reader.tests }
}

/// A word, `::`, or another character, with its line.
type SourceToken = (String, usize);

struct UseParser {
    tokens: Vec<SourceToken>,
    at: usize,
    /// The module that the current place belongs to: the file's, or one inside it.
    module: ModulePath,
    uses: Vec<PathUse>,
    tests: Vec<ModulePath>,
}

impl UseParser {
    fn new(text: &str, module: ModulePath) -> Self {
        Self { tokens: tokens(text), at: 0, module, uses: Vec::new(), tests: Vec::new() }
    }

    fn look(&self, ahead: usize) -> &str {
        self.tokens.get(self.at + ahead).map_or("", |(text, _)| text)
    }

    fn is_next(&self, expected: &[&str]) -> bool {
        expected.iter().enumerate().all(|(ahead, text)| self.look(ahead) == *text)
    }

    fn take(&mut self) -> SourceToken {
        self.at += 1;
        self.tokens.get(self.at - 1).cloned().unwrap_or_default()
    }

    fn read(&mut self) {
        // The brace depth at which each inline module began.
        let (mut depth, mut inner) = (0_usize, Vec::new());
        while self.at < self.tokens.len() {
            if self.is_next(&["#", "[", "cfg", "(", "test", ")", "]"]) {
                self.skip_item();
            } else if self.is_next(&["pub", "("]) {
                // `pub(in crate::x)` uses nothing.
                self.skip_group(1);
            } else if self.look(0) == "use" && self.look(1) != "<" {
                self.take();
                self.import(&mut Vec::new());
            } else if self.look(0) == "mod" && self.look(2) == "{" {
                self.take();
                let (name, _) = self.take();
                self.module.push(name);
                inner.push(depth);
            } else if matches!(self.look(0), "crate" | "super" | "self") && self.look(1) == "::" {
                self.path();
            } else {
                match &*self.take().0 {
                    "{" => depth += 1,
                    "}" => {
                        depth = depth.saturating_sub(1);
                        if inner.last() == Some(&depth) {
                            inner.pop();
                            self.module.pop();
                        }
                    }
                    _ => {}
                }
            }
        }
    }

    /// Skips a group in brackets that begins after `before` more tokens.
    fn skip_group(&mut self, before: usize) {
        self.at += before;
        let mut depth = 0_usize;
        while self.at < self.tokens.len() {
            match &*self.take().0 {
                "(" | "[" | "{" => depth += 1,
                ")" | "]" | "}" => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                return;
            }
        }
    }

    /// Skips an item with its attributes.
    fn skip_item(&mut self) {
        while self.look(0) == "#" {
            self.skip_group(1);
        }
        let mut is_import = false;
        while self.at < self.tokens.len() {
            match self.look(0) {
                ";" => {
                    self.take();
                    return;
                }
                "{" if !is_import => return self.skip_group(0),
                "(" | "[" | "{" => self.skip_group(0),
                "mod" => {
                    let mut module = self.module.clone();
                    module.push(self.look(1).to_owned());
                    self.tests.push(module);
                    self.take();
                }
                word => {
                    is_import |= word == "use";
                    self.take();
                }
            }
        }
    }

    /// Reads one branch of a `use`, whose path begins with `before`.
    fn import(&mut self, before: &mut Vec<String>) {
        let length = before.len();
        loop {
            if self.look(0) == "::" {
                self.take();
            } else if self.look(0) == "{" {
                self.take();
                while !matches!(self.look(0), "}" | "") {
                    self.import(before);
                    if self.look(0) == "," {
                        self.take();
                    }
                }
                self.take();
                break;
            } else {
                let (word, line) = self.take();
                // `x::{self}` is `x`.
                if before.is_empty() || word != "self" {
                    before.push(word);
                }
                if self.look(0) == "::" {
                    continue;
                }
                let mut name = before.last().cloned();
                if self.look(0) == "as" {
                    self.take();
                    name = Some(self.take().0);
                }
                self.note(before.clone(), name, line);
                break;
            }
        }
        before.truncate(length);
    }

    /// Reads a path outside an import.
    fn path(&mut self) {
        let (word, line) = self.take();
        let mut path = vec![word];
        while self.look(0) == "::" && self.look(1).starts_with(|c: char| c.is_alphabetic() || c == '_') {
            self.take();
            path.push(self.take().0);
        }
        self.note(path, None, line);
    }

    fn note(&mut self, path: Vec<String>, name: Option<String>, line: usize) {
        let mut module = self.module.clone();
        let mut rest = path.as_slice();
        match path[0].as_str() {
            "crate" => (module, rest) = (Vec::new(), &path[1..]),
            "self" => rest = &path[1..],
            "super" => {
                while let Some((_, after)) = rest.split_first().filter(|(first, _)| *first == "super") {
                    module.pop();
                    rest = after;
                }
            }
            // Another crate, or a module that this one declares.
            _ => {}
        }
        module.extend_from_slice(rest);
        self.uses.push(PathUse { path: module, name, line });
    }
}

/// Splits Rust code into words, `::` and single characters, without comments, literals and lifetimes.
fn tokens(text: &str) -> Vec<SourceToken> {
    let (mut tokens, mut rest, mut line) = (Vec::new(), text, 1);
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    while let Some(first) = rest.chars().next() {
        let raw = rest.strip_prefix('b').unwrap_or(rest).strip_prefix('r').map(|after| after.trim_start_matches('#'));
        let length = if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if rest.starts_with("/*") {
            comment(rest)
        } else if let Some(string) = raw.filter(|after| after.starts_with('"')) {
            let before = rest.len() - string.len();
            let end = format!("\"{}", "#".repeat(rest[..before].matches('#').count()));
            before + 1 + string[1..].find(&end).map_or(string.len() - 1, |at| at + end.len())
        } else if first == '"' {
            literal(rest, '"')
        } else if first == '\'' {
            let mut next = rest[1..].chars();
            let is_lifetime = next.next().is_some_and(|c| c != '\\') && next.next() != Some('\'');
            if is_lifetime {
                1 + rest[1..].find(|c| !is_word(c)).unwrap_or(rest.len() - 1)
            } else {
                literal(rest, '\'')
            }
        } else {
            let length = match rest.find(|c| !is_word(c)).unwrap_or(rest.len()) {
                0 if rest.starts_with("::") => 2,
                0 => first.len_utf8(),
                length => length,
            };
            if !first.is_whitespace() {
                tokens.push((rest[..length].to_owned(), line));
            }
            length
        };
        line += rest[..length].matches('\n').count();
        rest = &rest[length..];
    }
    tokens
}

/// Returns the length of a literal between two quotes.
fn literal(text: &str, quote: char) -> usize {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            c if c == quote => return at + 1,
            _ => {}
        }
    }
    text.len()
}

/// Returns the length of a comment, which may contain others.
fn comment(text: &str) -> usize {
    let (mut depth, mut at) = (0_usize, 0);
    while at < text.len() {
        let rest = &text.as_bytes()[at..];
        if rest.starts_with(b"/*") {
            (depth, at) = (depth + 1, at + 2);
        } else if rest.starts_with(b"*/") {
            (depth, at) = (depth - 1, at + 2);
            if depth == 0 {
                return at;
            }
        } else {
            at += 1;
        }
    }
    text.len()
}

#[test]
fn paths_are_resolved_like_the_compiler_does() {
    let code = r##"
        // crate::comment
        use crate::{a::{self, B as C}, d::*};
        pub(in crate::hidden) use super::{e, f};
        pub use own::G;
        #[cfg(test)]
        use crate::{test, testing};
        #[cfg(test)]
        mod tests { use crate::test; }
        fn h<'a>(i: &'a str) -> impl Fn() + use<'a> {
            let _ = (r#"crate::raw "string" "#, "crate::\"string", 'c', '\'', '"');
            crate::j::k::<u8>();
            self::l();
        }
        mod inner {
            use super::m;
        }
        use super::super::n;
    "##;
    let mut reader = UseParser::new(code, vec!["x".into(), "y".into()]);
    reader.read();
    let found = reader.uses.iter().map(|one| {
        let name = one.name.as_ref().map(|name| format!(" as {name}")).unwrap_or_default();
        format!("{}: {}{name}", one.line, one.path.join("::"))
    });
    assert_eq!(
        found.collect::<Vec<_>>(),
        [
            "3: a as a",
            "3: a::B as C",
            "3: d::* as *",
            "4: x::e as e",
            "4: x::f as f",
            "5: x::y::own::G as G",
            "12: j::k",
            "13: x::y::l",
            "16: x::y::m as m",
            "18: n as n",
        ]
    );
    assert_eq!(reader.tests, [["x", "y", "tests"]]);
}
