//! Errors in the values of flags.

use crate::failure::Failure;

/// An invalid flag.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    #[error("invalid value {value:?} for --{flag}: {reason}")]
    Value { flag: &'static str, value: String, reason: String },
    #[error("--{flag} is not supported: {reason}")]
    Unsupported { flag: &'static str, reason: &'static str },
    #[error("--{flag}: {reason}")]
    Conflict { flag: &'static str, reason: &'static str },
    #[error("--{flag}: {reason}")]
    File { flag: &'static str, reason: String },
    /// The flag is valid, but names an object that the daemon does not have.
    #[error("--{flag}: {kind} not found: {name}; \"hoist {kind} ls\" lists those that exist")]
    NotFound { flag: &'static str, kind: &'static str, name: String },
}

impl SpecError {
    pub fn value(flag: &'static str, value: &str, reason: impl Into<String>) -> Self {
        Self::Value { flag, value: value.to_owned(), reason: reason.into() }
    }

    pub fn unsupported(flag: &'static str, reason: &'static str) -> Self {
        Self::Unsupported { flag, reason }
    }

    pub fn conflict(flag: &'static str, reason: &'static str) -> Self {
        Self::Conflict { flag, reason }
    }

    /// Converts the error to a failure with exit code 1, for commands where Docker detects the error only after
    /// parsing.
    pub fn into_late_failure(self) -> Failure {
        Failure::from(self).code(1)
    }
}

impl From<SpecError> for Failure {
    fn from(error: SpecError) -> Self {
        match error {
            SpecError::NotFound { .. } => Self::new(error.to_string()),
            _ => Self::usage(error.to_string()),
        }
    }
}
