//! The errors of commands, with hints and an exit code.

use std::fmt;

use super::client::ClientError;

/// The reason why a command failed. It is printed as `hoist: MESSAGE`, followed by `hint: …` lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The error message; empty if the error has already been reported.
    pub message: String,
    pub hints: Vec<String>,
    /// The exit code.
    pub code: u8,
    /// The HTTP status, if the daemon rejected the request.
    pub status: Option<u16>,
}

impl Failure {
    /// The exit code for an invalid command line.
    pub const USAGE: u8 = 125;

    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), hints: Vec::new(), code: 1, status: None }
    }

    /// Creates a failure for an invalid command line.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(message).code(Self::USAGE)
    }

    /// Creates a failure that prints nothing, because the error has already been reported.
    pub fn quiet(code: u8) -> Self {
        Self::new("").code(code)
    }

    /// Converts an error with its causes, without repeating any of them.
    pub fn from_error(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::new(hoist_toolbox::chain(error))
    }

    pub fn code(mut self, code: u8) -> Self {
        self.code = code;
        self
    }

    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }

    pub fn is_quiet(&self) -> bool {
        self.message.is_empty()
    }

    /// Returns whether the daemon reported that an object does not exist.
    pub fn is_not_found(&self) -> bool {
        self.status == Some(404)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            return Self::quiet(BROKEN_PIPE_EXIT_CODE);
        }
        Self::from_error(&error)
    }
}

/// The exit code that a shell reports for a process killed by SIGPIPE.
const BROKEN_PIPE_EXIT_CODE: u8 = 141;

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let mut failure = Self::from_error(&error);
        // The daemon's messages name Docker's commands, for Docker's clients.
        failure.message = failure.message.replace("\"docker swarm ", "\"hoist swarm ");
        failure.status = error.status();
        failure.hints = error.hints();
        failure
    }
}

macro_rules! from_errors {
    ($($error:ty),*) => {$(
        impl From<$error> for Failure {
            fn from(error: $error) -> Self {
                Self::from_error(&error)
            }
        }
    )*};
}

from_errors!(serde_json::Error, hoist_proto::unit::UnitError);
