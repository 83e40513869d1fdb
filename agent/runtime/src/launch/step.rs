//! Failures of steps that run in the container's process, and their encoding for the caller.

use std::ffi::CStr;
use std::io;

use super::LaunchError;
use crate::process::diagnosis;

/// The kind of a failure, which decides the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum StepErrorKind {
    /// A system call failed.
    Step = 0,
    /// The configuration is wrong.
    Invalid = 1,
    /// The command does not exist.
    NotFound = 2,
    /// The command cannot be executed.
    NotExecutable = 3,
    /// A hook failed.
    Hook = 4,
    /// Only one of a mount's source and target is a directory.
    Mismatch = 5,
}

/// Separates a message from its cause: no path and no argument contains this byte.
const CAUSE_SEPARATOR: char = '\0';

/// A step that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StepError {
    pub kind: StepErrorKind,
    pub what: String,
    pub errno: i32,
    /// The reason, if the command exists but cannot be executed.
    pub cause: Option<String>,
}

impl StepError {
    pub(crate) fn new(what: impl Into<String>, error: &io::Error) -> Self {
        Self {
            kind: StepErrorKind::Step,
            what: what.into(),
            errno: error.raw_os_error().unwrap_or(libc::EIO),
            cause: None,
        }
    }

    pub(crate) fn invalid(what: String) -> Self {
        Self { kind: StepErrorKind::Invalid, what, errno: 0, cause: None }
    }

    pub(crate) fn hook(what: String) -> Self {
        Self { kind: StepErrorKind::Hook, what, errno: 0, cause: None }
    }

    /// Returns the error for a file that was to be mounted on a directory, or the other way round.
    pub(crate) fn mismatch(what: String) -> Self {
        Self { kind: StepErrorKind::Mismatch, what, errno: 0, cause: None }
    }

    /// Returns the error for a `command` that could not be executed. Must be called where it was tried, so that the
    /// file can be examined.
    pub(crate) fn exec(command: &CStr, error: &io::Error) -> Self {
        let errno = error.raw_os_error().unwrap_or(libc::EIO);
        let kind = match errno {
            libc::ENOENT | libc::ENOTDIR => StepErrorKind::NotFound,
            _ => StepErrorKind::NotExecutable,
        };
        let cause = diagnosis::explain(command, errno);
        let cause = cause.map(|cause| format!("{}: {cause}", diagnosis::docker_error_prefix(errno)));
        Self { kind, what: command.to_string_lossy().into_owned(), errno, cause }
    }

    /// Encodes the error for [`StepError::decode`].
    pub(crate) fn encode(&self) -> Vec<u8> {
        // A message must fit in a single packet, so the text is limited to one page.
        let mut text = self.what.clone();
        if let Some(cause) = &self.cause {
            text.push(CAUSE_SEPARATOR);
            text.push_str(cause);
        }
        [&[self.kind as u8], &self.errno.to_le_bytes()[..], &text.as_bytes()[..text.len().min(4000)]].concat()
    }

    /// Decodes the bytes of [`StepError::encode`].
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        let (errno, what) = rest.split_first_chunk::<4>()?;
        let kind = match kind {
            0 => StepErrorKind::Step,
            1 => StepErrorKind::Invalid,
            2 => StepErrorKind::NotFound,
            3 => StepErrorKind::NotExecutable,
            4 => StepErrorKind::Hook,
            5 => StepErrorKind::Mismatch,
            _ => return None,
        };
        let text = String::from_utf8_lossy(what).into_owned();
        let (what, cause) = match text.split_once(CAUSE_SEPARATOR) {
            Some((what, cause)) => (what.to_owned(), Some(cause.to_owned())),
            None => (text, None),
        };
        Some(Self { kind, what, errno: i32::from_le_bytes(*errno), cause })
    }
}

impl From<StepError> for LaunchError {
    fn from(error: StepError) -> Self {
        let source = io::Error::from_raw_os_error(error.errno);
        match error.kind {
            StepErrorKind::Step => Self::Step { what: error.what, source },
            StepErrorKind::Invalid => Self::Invalid(error.what),
            StepErrorKind::NotFound => {
                let (cause, source) = cause(error.cause, "not found in the container", source);
                Self::NotFound { command: error.what, cause, source }
            }
            StepErrorKind::NotExecutable => {
                let (cause, source) = cause(error.cause, "cannot be executed", source);
                Self::NotExecutable { command: error.what, cause, source }
            }
            StepErrorKind::Hook => Self::Hook(error.what),
            StepErrorKind::Mismatch => Self::Mismatch(error.what),
        }
    }
}

/// Returns the diagnosed cause, or else the default cause together with the kernel's error.
fn cause(found: Option<String>, usual: &str, source: io::Error) -> (String, Option<io::Error>) {
    match found {
        Some(found) => (found, None),
        None => (usual.to_owned(), Some(source)),
    }
}

/// An extension trait that adds the failed step to an error.
pub(crate) trait StepResultExt<T> {
    /// Adds a constant description.
    fn step(self, what: &str) -> Result<T, StepError>;
    /// Adds a description that is only created on failure.
    fn step_with(self, what: impl FnOnce() -> String) -> Result<T, StepError>;
}

impl<T, E: Into<io::Error>> StepResultExt<T> for Result<T, E> {
    fn step(self, what: &str) -> Result<T, StepError> {
        self.map_err(|error| StepError::new(what, &error.into()))
    }

    fn step_with(self, what: impl FnOnce() -> String) -> Result<T, StepError> {
        self.map_err(|error| StepError::new(what(), &error.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_errors_round_trip_through_encoding() {
        let error = StepError::exec(c"/bin/x", &io::Error::from_raw_os_error(libc::ENOENT));
        assert_eq!(StepError::decode(&error.encode()), Some(error.clone()));
        assert_eq!(LaunchError::from(error).exit_code(), 127);
        let error = StepError::exec(c"/etc", &io::Error::from_raw_os_error(libc::EACCES));
        assert_eq!(StepError::decode(&error.encode()), Some(error.clone()));
        let error = LaunchError::from(error);
        assert_eq!(
            (error.to_string().as_str(), error.exit_code()),
            ("exec /etc: permission denied: /etc is a directory", 126)
        );
        assert_eq!(StepError::decode(&[]), None);
        assert_eq!(StepError::decode(&[9, 0, 0, 0, 0]), None);
    }
}
