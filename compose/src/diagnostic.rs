//! Errors and warnings about compose files, with their source locations.

use std::fmt;
use std::path::PathBuf;

use hoist_toolbox::suggest::edit_distance;

/// A location in a file. Lines and columns count from 1.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceLocation {
    /// The file as it was named, or `-` for standard input.
    pub file: PathBuf,
    pub line: usize,
    /// The column, in characters.
    pub column: usize,
}

impl fmt::Display for SourceLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file.display(), self.line, self.column)
    }
}

/// An error or a warning: its location, its subject, and what was expected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// The location in a file; `None` if the message is not about one.
    pub place: Option<SourceLocation>,
    /// The subject (`service "web": ports[0]`), and what is wrong with it.
    pub message: String,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Some(place) => write!(f, "{place}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

/// A project that cannot be loaded: every error that was found, in the order of the files. Prints one per line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadError {
    /// The errors; never empty.
    pub errors: Vec<Diagnostic>,
    /// Warnings that were found before the load failed.
    pub warnings: Vec<Diagnostic>,
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.errors.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            error.fmt(f)?;
        }
        Ok(())
    }
}

impl std::error::Error for LoadError {}

/// Formats a cycle; shortens a long one to its beginning and its end.
pub(crate) fn format_cycle(names: &[String]) -> String {
    const MAX_SHOWN_NAMES: usize = 10;
    match names {
        [first @ .., last] if first.len() > MAX_SHOWN_NAMES => {
            format!("{} -> ({} more) -> {last}", first[..MAX_SHOWN_NAMES].join(" -> "), first.len() - MAX_SHOWN_NAMES)
        }
        _ => names.join(" -> "),
    }
}

/// Returns the candidate that a mistyped word most likely stands for, if any is close enough.
pub(crate) fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let limit = (word.chars().count() / 3).clamp(1, 3);
    candidates
        .into_iter()
        .map(|candidate| (edit_distance(word, candidate), candidate))
        .filter(|(distance, _)| *distance <= limit)
        .min()
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_suggests_only_close_matches() {
        let keys = ["image", "init", "ports", "expose", "environment", "env_file"];
        assert_eq!(nearest("imgae", keys), Some("image"));
        assert_eq!(nearest("port", keys), Some("ports"));
        assert_eq!(nearest("enviroment", keys), Some("environment"));
        assert_eq!(nearest("volumes", keys), None);
    }
}
