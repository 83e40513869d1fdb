//! Writes data to standard output, and messages in Apptainer's format to standard error.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicU8, Ordering};

use crate::failure::{ApptainerError, Result};

/// Which messages are shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum MessageLevel {
    /// Errors only.
    Silent,
    /// Errors and warnings.
    Quiet,
    Info,
    /// All messages.
    Verbose,
}

static MESSAGE_LEVEL: AtomicU8 = AtomicU8::new(MessageLevel::Info as u8);

pub(crate) fn set_level(level: MessageLevel) {
    MESSAGE_LEVEL.store(level as u8, Ordering::Relaxed);
}

/// Runs a function with messages disabled.
pub(crate) fn quietly<T>(work: impl FnOnce() -> T) -> T {
    let before = MESSAGE_LEVEL.swap(MessageLevel::Silent as u8, Ordering::Relaxed);
    let result = work();
    MESSAGE_LEVEL.store(before, Ordering::Relaxed);
    result
}

fn is_shown(level: MessageLevel) -> bool {
    MESSAGE_LEVEL.load(Ordering::Relaxed) >= level as u8
}

pub(crate) fn verbose(text: impl AsRef<str>) {
    if is_shown(MessageLevel::Verbose) {
        message("VERBOSE:", text.as_ref());
    }
}

pub(crate) fn info(text: impl AsRef<str>) {
    if is_shown(MessageLevel::Info) {
        message("INFO:", text.as_ref());
    }
}

pub(crate) fn warning(text: impl AsRef<str>) {
    if is_shown(MessageLevel::Quiet) {
        message("WARNING:", text.as_ref());
    }
}

pub(crate) fn fatal(text: &str) {
    message("FATAL:", text);
}

fn message(label: &str, text: &str) {
    let text = if io::stderr().is_terminal() { escape_control_chars(text) } else { text.to_owned() };
    // Ignore errors, such as a closed standard error.
    let _ = io::stderr().lock().write_all(format!("{label:<8} {text}\n").as_bytes());
}

/// Writes data to standard output.
pub(crate) fn print(text: &str) -> Result<()> {
    let mut out = io::stdout().lock();
    let text = if out.is_terminal() { escape_control_chars(text) } else { text.to_owned() };
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        // The reader has closed the pipe, which is not an error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result.map_err(|error| ApptainerError::new(format!("cannot write to standard output: {error}"))),
    }
}

/// Escapes control characters, so that text from an image cannot control the terminal.
fn escape_control_chars(text: &str) -> String {
    let escape = |c: char| match c {
        '\n' | '\t' => c.to_string(),
        c if c.is_control() => c.escape_default().to_string(),
        c => c.to_string(),
    };
    text.chars().map(escape).collect()
}
