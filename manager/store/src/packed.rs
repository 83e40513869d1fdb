//! The form in which records are stored in the log: a version byte, then JSON, plain or compressed.
//!
//! Records of one kind are similar, so a list of them shrinks to a tenth. That also reduces what is encrypted, written
//! to the disk and sent to other managers.

use std::{
    borrow::Cow,
    io::{self, BufWriter, Write},
};

use crate::DecodeError;

/// JSON in its first form, which [`crate::legacy`] reads.
const FORMAT_LEGACY: u8 = 1;
const FORMAT_PLAIN: u8 = 2;
const FORMAT_COMPRESSED: u8 = 3;
/// The fastest compression level, which already saves 90 %.
const COMPRESSION_LEVEL: i32 = 1;
const WRITE_BUFFER_BYTES: usize = 64 << 10;

/// Returns uncompressed JSON with its version byte.
pub(crate) fn plain(json: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(json.len() + 1);
    bytes.push(FORMAT_PLAIN);
    bytes.extend_from_slice(json);
    bytes
}

/// Compresses what `write` writes.
pub(crate) fn pack(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<Vec<u8>> {
    let encoder = zstd::Encoder::new(vec![FORMAT_COMPRESSED], COMPRESSION_LEVEL)?;
    let mut out = BufWriter::with_capacity(WRITE_BUFFER_BYTES, encoder);
    write(&mut out)?;
    out.into_inner()?.finish()
}

/// Returns the JSON if it was written in the legacy format.
pub(crate) fn legacy_json(bytes: &[u8]) -> Option<&[u8]> {
    bytes.split_first().filter(|(version, _)| **version == FORMAT_LEGACY).map(|(_, json)| json)
}

/// Returns the JSON from either of the current formats, plain or compressed.
pub(crate) fn unpack<'a>(bytes: &'a [u8], what: &'static str) -> Result<Cow<'a, [u8]>, DecodeError> {
    match bytes.split_first() {
        None => Err(DecodeError::Empty { what }),
        Some((&FORMAT_PLAIN, json)) => Ok(Cow::Borrowed(json)),
        Some((&FORMAT_COMPRESSED, packed)) => {
            zstd::decode_all(packed).map(Cow::Owned).map_err(|source| DecodeError::Damaged { what, source })
        }
        Some((&found, _)) => Err(DecodeError::Version { what, found, known: FORMAT_COMPRESSED }),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn packed_data_round_trips_and_is_smaller() {
        let json = b"{\"name\":\"web\"}".repeat(1_000);
        let packed = pack(|out| out.write_all(&json)).unwrap();
        assert!(packed.len() * 10 < json.len(), "{} bytes", packed.len());
        assert_eq!(unpack(&packed, "test").unwrap(), json);
        assert_eq!(unpack(&plain(&json), "test").unwrap(), json);
    }

    #[test]
    fn truncated_data_and_newer_formats_are_rejected() {
        let packed = pack(|out| out.write_all(b"[]")).unwrap();
        assert_matches!(unpack(&packed[..packed.len() - 2], "test"), Err(DecodeError::Damaged { .. }));
        assert_matches!(unpack(&[], "test"), Err(DecodeError::Empty { .. }));
        assert_matches!(unpack(b"\x07[]", "test"), Err(DecodeError::Version { found: 7, .. }));
    }
}
