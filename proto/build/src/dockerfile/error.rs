//! Errors in a Dockerfile, with their position.

use super::{SourcePos, Span};

/// An error in a Dockerfile: `Dockerfile:LINE:COLUMN: what was found, what was expected; did you mean …`. Or an error
/// in the options of a build, which has no position in the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}{}: {message}{}", place(.at), hint(.suggestion))]
pub struct Error {
    /// The name of the file in messages; for an error in the options, the flag instead.
    pub file: String,
    /// Where the error starts.
    pub at: SourcePos,
    /// The span of the invalid text.
    pub span: Span,
    pub message: String,
    /// The word that was probably meant.
    pub suggestion: Option<String>,
}

fn place(at: &SourcePos) -> String {
    if at.line == 0 { String::new() } else { format!(":{at}") }
}

fn hint(suggestion: &Option<String>) -> String {
    suggestion.as_ref().map(|word| format!("; did you mean {word}?")).unwrap_or_default()
}

impl Error {
    /// Creates an error at a word, without the file's name: [`Error::in_file`] adds it.
    pub fn at(span: Span, message: impl Into<String>) -> Self {
        Self { file: String::new(), at: span.start, span, message: message.into(), suggestion: None }
    }

    pub fn suggest(mut self, suggestion: Option<impl Into<String>>) -> Self {
        self.suggestion = suggestion.map(Into::into);
        self
    }

    /// Adds the name of the file to the error.
    pub fn in_file(mut self, file: &str) -> Self {
        self.file = file.to_owned();
        self
    }
}
