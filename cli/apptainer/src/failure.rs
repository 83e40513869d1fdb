//! The errors of commands, with their exit codes.

use std::error::Error;

/// The reason why a command failed.
#[derive(Debug)]
pub(crate) struct ApptainerError {
    pub message: String,
    pub code: u8,
}

pub(crate) type Result<T, E = ApptainerError> = std::result::Result<T, E>;

impl ApptainerError {
    /// The exit code if the command itself fails, as opposed to the program that it runs.
    pub const OWN_FAILURE_CODE: u8 = 255;
    /// The exit code for a command line that cannot be parsed.
    pub const USAGE: u8 = 1;

    pub fn new(message: impl Into<String>) -> ApptainerError {
        ApptainerError { message: message.into(), code: Self::OWN_FAILURE_CODE }
    }

    pub fn code(self, code: u8) -> ApptainerError {
        ApptainerError { code, ..self }
    }
}

impl<E: Error> From<E> for ApptainerError {
    fn from(error: E) -> ApptainerError {
        ApptainerError::new(hoist_toolbox::with_causes(error.to_string(), error.source()))
    }
}

/// Adds context to errors.
pub(crate) trait ErrorContext<T> {
    /// Puts `what` before the error's message.
    fn doing(self, what: impl FnOnce() -> String) -> Result<T>;
}

impl<T, E: Into<ApptainerError>> ErrorContext<T> for Result<T, E> {
    fn doing(self, what: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|error| {
            let ApptainerError { message, code } = error.into();
            ApptainerError { message: format!("{}: {message}", what()), code }
        })
    }
}
