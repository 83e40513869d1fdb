//! Limits for Dockerfiles and ignore files, whose parsed form is many times as large as their text.

use super::{Error, Span};

/// The maximum size of a Dockerfile or an ignore file.
pub const MAX_FILE_BYTES: usize = hoist_toolbox::text_file::MAX_TEXT_BYTES;

pub(super) const MAX_DOCKERFILE_LINES: usize = 250_000;
pub(super) const MAX_IGNORE_LINES: usize = 100_000;

/// Checks the size of a file, or of the part of it that has been received.
///
/// # Errors
/// If it exceeds [`MAX_FILE_BYTES`].
pub fn check_size(name: &str, source: &[u8]) -> Result<(), Error> {
    if source.len() > MAX_FILE_BYTES {
        let message = format!("the file is larger than {} MiB", MAX_FILE_BYTES >> 20);
        return Err(Error::at(Span::default(), message).in_file(name));
    }
    Ok(())
}

/// Checks the size of a file, and the number of its lines.
pub(super) fn check(name: &str, source: &[u8], max_lines: usize) -> Result<(), Error> {
    check_size(name, source)?;

    if source.split_inclusive(|byte| *byte == b'\n').nth(max_lines).is_some() {
        return Err(Error::at(Span::default(), format!("the file has more than {max_lines} lines")).in_file(name));
    }
    Ok(())
}
