//! The framing of an attach stream, which is Docker's: an eight-byte header before each chunk.

/// Standard input, from client to supervisor; a length of zero means EOF.
pub const STDIN: u8 = 0;
/// Standard output, from supervisor to client.
pub const STDOUT: u8 = 1;
/// Standard error, from supervisor to client.
pub const STDERR: u8 = 2;
/// The size of the header.
pub const FRAME_HEADER_LEN: usize = 8;
/// The largest chunk that either side sends.
pub const MAX_FRAME_BYTES: usize = 64 << 10;

/// Returns the header for a chunk of `len` bytes.
#[must_use]
pub fn header(kind: u8, len: usize) -> [u8; FRAME_HEADER_LEN] {
    let len = u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes();
    [kind, 0, 0, 0, len[0], len[1], len[2], len[3]]
}

/// Returns the kind and length once the header is complete.
#[must_use]
pub fn parse(bytes: &[u8]) -> Option<(u8, usize)> {
    match bytes {
        [kind, _, _, _, a, b, c, d, ..] => Some((*kind, u32::from_be_bytes([*a, *b, *c, *d]) as usize)),
        _ => None,
    }
}
