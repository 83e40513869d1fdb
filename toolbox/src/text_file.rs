//! Reads text files in any form in which editors save them: with a byte-order mark, in UTF-16 (as PowerShell does), or
//! with line ends of Windows or old Macs.

use std::{
    fmt::Display,
    io::{self, Read},
    path::Path,
};

/// The reason why a file cannot be decoded without guessing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}; save the file as UTF-8")]
pub struct TextEncodingError {
    /// The line, from 1.
    pub line: usize,
    what: &'static str,
}

/// The limit for all text files that users write. Their parsers need many times a file's size in memory.
pub const MAX_TEXT_BYTES: usize = 8 << 20;

/// Reads to the end, but at most one byte more than `limit`, so that an endless input is refused quickly.
///
/// # Errors
/// Fails with `InvalidData` if there is more.
pub fn read_limited(input: impl Read, limit: usize, name: impl Display) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limit {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("{name} is larger than {} MiB", limit >> 20)));
    }
    Ok(bytes)
}

/// Like [`read_at`], with a limit in bytes.
///
/// # Errors
/// Fails in the same cases as [`read`].
pub fn read_at_most(path: &Path, limit: usize) -> io::Result<String> {
    let bytes = read_limited(fs_err::File::open(path)?, limit, path.display())?;
    decode(&bytes).map_err(|error| invalid(&path.display().to_string(), &error))
}

/// Reads a file; `-` is standard input.
///
/// # Errors
/// Fails on file system errors, and with `InvalidData` and the line number if the file is not text.
pub fn read(path: &Path) -> io::Result<String> {
    if path == Path::new("-") {
        return read_stdin();
    }
    read_at(path)
}

/// Reads a file of any name: `-` is a file too.
///
/// # Errors
/// Fails in the same cases as [`read`].
pub fn read_at(path: &Path) -> io::Result<String> {
    read_at_most(path, MAX_TEXT_BYTES)
}

/// Reads standard input to its end.
///
/// # Errors
/// Fails in the same cases as [`read`].
pub fn read_stdin() -> io::Result<String> {
    let bytes = read_limited(io::stdin().lock(), MAX_TEXT_BYTES, "standard input")?;
    decode(&bytes).map_err(|error| invalid("standard input", &error))
}

fn invalid(name: &str, error: &TextEncodingError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{name}, {error}"))
}

/// Decodes a file's bytes. The result has no byte-order mark, and `
/// ` as the only line end.
///
/// # Errors
/// Fails for encodings other than UTF-8 and UTF-16 with a byte-order mark, because they cannot be recognised reliably.
pub fn decode(bytes: &[u8]) -> Result<String, TextEncodingError> {
    let text = match bytes {
        // UTF-32 begins with the mark of UTF-16 and a NUL.
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(TextEncodingError { line: 1, what: "UTF-32" }),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest)?,
        _ => utf8(bytes)?,
    };
    if let Some(at) = text.find('\0') {
        return Err(TextEncodingError { line: line_at(&text.as_bytes()[..at]), what: "a NUL byte" });
    }
    Ok(unix_line_ends(text))
}

/// Converts line ends of Windows to `
/// `, and those of old Macs if the file has no others.
#[must_use]
pub fn unix_line_ends(text: String) -> String {
    if !text.contains('\r') {
        text
    } else if text.contains('\n') {
        text.replace("\r\n", "\n")
    } else {
        text.replace('\r', "\n")
    }
}

fn utf8(bytes: &[u8]) -> Result<String, TextEncodingError> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(text.to_owned()),
        Err(error) => Err(TextEncodingError { line: line_at(&bytes[..error.valid_up_to()]), what: "not UTF-8" }),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextEncodingError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for char in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(char.map_err(|_| TextEncodingError { line: line_at(text.as_bytes()), what: "not valid UTF-16" })?);
    }
    if rest.is_empty() {
        Ok(text)
    } else {
        Err(TextEncodingError { line: line_at(text.as_bytes()), what: "half a UTF-16 character" })
    }
}

/// Returns the number of the line that follows these bytes.
fn line_at(before: &[u8]) -> usize {
    let ends = |end: u8| before.iter().filter(|byte| **byte == end).count();
    1 + match ends(b'\n') {
        0 => ends(b'\r'),
        lines => lines,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16_bytes(mark: [u8; 2], text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        mark.into_iter().chain(text.encode_utf16().flat_map(bytes)).collect()
    }

    #[test]
    fn file_decodes_identically_in_every_supported_encoding() {
        let text = "A=1\nB=grün 🏗\n";
        let windows = text.replace('\n', "\r\n");
        let saved = [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            windows.as_bytes().to_vec(),
            text.replace('\n', "\r").into_bytes(),
            utf16_bytes([0xff, 0xfe], &windows, u16::to_le_bytes),
            utf16_bytes([0xfe, 0xff], &windows, u16::to_be_bytes),
        ];
        for bytes in saved {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        // One carriage return among Unix lines is part of a value.
        assert_eq!(decode(b"A=1\rx\nB=2\n").as_deref(), Ok("A=1\rx\nB=2\n"));
    }

    #[test]
    fn invalid_encoding_error_names_the_line() {
        let reason = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert_eq!(reason(b"a\nb\nna\xefve\n"), "line 3: not UTF-8; save the file as UTF-8");
        assert_eq!(reason(b"a\r\nb\0"), "line 2: a NUL byte; save the file as UTF-8");
        assert_eq!(reason(b"\xff\xfea\0\n\0b"), "line 2: half a UTF-16 character; save the file as UTF-8");
        assert_eq!(reason(b"\xff\xfe\x00\xd8a\0"), "line 1: not valid UTF-16; save the file as UTF-8");
        assert_eq!(reason(b"\xff\xfe\0\0a\0\0\0"), "line 1: UTF-32; save the file as UTF-8");
    }

    #[test]
    fn read_error_names_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.env");
        std::fs::write(&path, b"A=\xff").unwrap();
        let error = read(&path).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert_eq!(error.to_string(), format!("{}, line 1: not UTF-8; save the file as UTF-8", path.display()));
    }
}
