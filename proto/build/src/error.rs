//! Why a build fails.

use crate::dockerfile::{self, Span};

/// A failed build. Each error says what was attempted, and on which line.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The Dockerfile is invalid.
    #[error(transparent)]
    Dockerfile(#[from] dockerfile::Error),
    /// A command returned an exit code other than 0.
    #[error(
        "{file}:{line}: {instruction}: the command did not complete successfully: exit code: {exit_code}{}",
        output_words(last_lines)
    )]
    Command {
        /// The Dockerfile's name.
        file: String,
        /// The first line of the instruction.
        line: u32,
        /// The instruction's position.
        span: Span,
        /// The instruction as one line.
        instruction: String,
        /// 137 for a command that was killed, as in shells.
        exit_code: i32,
        /// The last lines of the command's output.
        last_lines: Vec<String>,
    },
    /// A step failed.
    #[error("{file}:{line}: {instruction}: {message}")]
    Step {
        /// The Dockerfile's name.
        file: String,
        /// The first line of the instruction.
        line: u32,
        /// The instruction's position.
        span: Span,
        /// The instruction as one line.
        instruction: String,
        /// The problem and its remedy.
        message: String,
    },
    /// The request is invalid or not supported.
    #[error("{0}")]
    Request(String),
    /// Something that the build needs does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The build was canceled.
    #[error("the build was canceled")]
    Canceled,
    /// A file operation failed.
    #[error("cannot {action} {path}")]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        path: String,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The cache's database failed.
    #[error("the build cache {path}: {message}")]
    Cache {
        /// The path of the database file.
        path: String,
        message: String,
    },
    /// The engine returned an error.
    #[error("{0}")]
    Engine(String),
}

fn output_words(lines: &[String]) -> String {
    if lines.is_empty() { String::new() } else { format!("; its last lines:\n{}", lines.join("\n")) }
}

impl BuildError {
    /// Creates the error for a failed file operation.
    pub fn io(action: &'static str, path: impl AsRef<std::path::Path>, source: impl Into<std::io::Error>) -> Self {
        Self::Io { action, path: path.as_ref().display().to_string(), source: source.into() }
    }

    /// Returns the message with all its causes, each once.
    pub fn message(&self) -> String {
        hoist_toolbox::chain(self)
    }
}
