//! The errors of commands, with their exit codes.

use std::error::Error;

/// The reason why a command failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub message: String,
    pub code: u8,
}

pub(crate) type Result<T, E = Failure> = std::result::Result<T, E>;

impl Failure {
    /// The exit code if the command itself fails, as opposed to the program that it runs.
    pub const OWN: u8 = 255;
    /// The exit code for a command line that cannot be parsed.
    pub const USAGE: u8 = 1;

    pub fn new(message: impl Into<String>) -> Failure {
        Failure { message: message.into(), code: Self::OWN }
    }

    pub fn code(self, code: u8) -> Failure {
        Failure { code, ..self }
    }
}

impl<E: Error> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure::new(hoist_toolbox::with_causes(error.to_string(), error.source()))
    }
}

/// Adds context to errors.
pub(crate) trait Doing<T> {
    /// Puts `what` before the error's message.
    fn doing(self, what: impl FnOnce() -> String) -> Result<T>;
}

impl<T, E: Into<Failure>> Doing<T> for Result<T, E> {
    fn doing(self, what: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|error| {
            let Failure { message, code } = error.into();
            Failure { message: format!("{}: {message}", what()), code }
        })
    }
}
