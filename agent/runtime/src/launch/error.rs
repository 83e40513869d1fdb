//! Why a container's process could not be started.

use std::io;

/// Why a process could not be started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LaunchError {
    /// The spec is inconsistent, or requests something that does not exist.
    #[error("{0}")]
    Invalid(String),
    /// A step failed.
    #[error("{what}")]
    Step {
        /// The attempted operation and its object.
        what: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The command, or something that it needs, does not exist in the container.
    #[error("exec {command}: {cause}")]
    NotFound {
        /// The command as given, or where it was looked for.
        command: String,
        /// A description of what is missing.
        cause: String,
        /// The underlying I/O error, if it adds information.
        #[source]
        source: Option<io::Error>,
    },
    /// The command exists but cannot be executed.
    #[error("exec {command}: {cause}")]
    NotExecutable {
        /// The command as given, or where it was found.
        command: String,
        /// Why the command cannot be executed.
        cause: String,
        /// The underlying I/O error, if it adds information.
        #[source]
        source: Option<io::Error>,
    },
    /// A file was to be mounted onto a directory, or a directory onto a file.
    #[error("{0}")]
    Mismatch(String),
    /// A hook failed.
    #[error("{0}")]
    Hook(String),
    /// Another OCI runtime failed.
    #[error("{runtime}: {message}")]
    Runtime {
        /// The runtime's name.
        runtime: String,
        /// The runtime's error message.
        message: String,
        /// The exit code for this error: 125, 126 or 127.
        exit_code: i32,
    },
}

impl LaunchError {
    /// Returns the exit code that a command line should use for this error: 127 if the command was not found, 126 if it
    /// could not be executed or if only one of a mount's source and target is a directory, otherwise 125.
    #[must_use]
    pub fn exit_code(&self) -> i32 {
        match self {
            Self::NotFound { .. } => 127,
            Self::NotExecutable { .. } | Self::Mismatch(_) => 126,
            Self::Runtime { exit_code, .. } => *exit_code,
            _ => 125,
        }
    }
}
