//! Percent-encodes the bytes of an HTTP/1 request's target that servers accept, but that the crate `http` cannot hold.
//!
//! Only hyper decides where a request ends. Wherever this does not know that a request line begins, it changes nothing.

use percent_encoding::percent_encode_byte;

/// What the next byte from a client belongs to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum StreamPosition {
    #[default]
    Method,
    Path,
    Query,
    InLine,
    LineStart,
    /// This many bytes behind a head that hyper has not parsed yet.
    BehindHead(u64),
    /// This many bytes are missing.
    Body(u64),
    /// In a chunked body, or among pipelined requests.
    Unknown,
    OtherProtocol,
}

impl StreamPosition {
    /// Moves over bytes, and returns what is to replace them, if anything.
    pub fn advance(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut replacement = Vec::new();
        let mut copied = 0;
        let mut is_utf8 = None;

        let mut rest = bytes.iter().copied().enumerate();
        while let Some((at, byte)) = self.next_relevant(&mut rest) {
            let is_refused = match (*self, byte) {
                (Self::Path, b'<' | b'>' | b'`') | (Self::Query, b'<' | b'>' | b'"') => true,
                (Self::Path | Self::Query, 0x80..) => !*is_utf8.get_or_insert_with(|| begins_with_utf8(&bytes[at..])),
                _ => false,
            };
            if is_refused {
                replacement.extend_from_slice(&bytes[copied..at]);
                replacement.extend_from_slice(percent_encode_byte(byte).as_bytes());
                copied = at + 1;
            }

            let Some(next) = self.in_head_after(byte) else {
                self.skip((bytes.len() - at) as u64);
                break;
            };
            *self = next;
        }

        (copied > 0).then(|| [&replacement, &bytes[copied..]].concat())
    }

    /// Takes the length of the body whose head hyper has parsed; `None` if it is chunked.
    pub fn expect_body(&mut self, length: Option<u64>) {
        match (*self, length) {
            (Self::BehindHead(received), Some(length)) => {
                *self = Self::Body(length);
                self.skip(received);
            }
            _ => *self = Self::Unknown,
        }
    }

    /// Returns whether the client may be in the middle of sending a request.
    pub fn may_be_in_request(self) -> bool {
        !matches!(self, Self::Method | Self::OtherProtocol)
    }

    /// Most of a head is in lines of which only the end matters.
    fn next_relevant(self, bytes: &mut impl Iterator<Item = (usize, u8)>) -> Option<(usize, u8)> {
        if self == Self::InLine { bytes.find(|(_, byte)| *byte == b'\n') } else { bytes.next() }
    }

    /// Returns `None` outside of a head.
    fn in_head_after(self, byte: u8) -> Option<Self> {
        Some(match (self, byte) {
            (Self::BehindHead(_) | Self::Body(_) | Self::Unknown | Self::OtherProtocol, _) => return None,
            (Self::Method, b' ') => Self::Path,
            (Self::Path, b'?') => Self::Query,
            (Self::Path | Self::Query | Self::InLine, b'\n') => Self::LineStart,
            (Self::LineStart, b'\n') => Self::BehindHead(0),
            (Self::LineStart, b'\r') => Self::LineStart,
            (Self::Path | Self::Query, b' ') | (Self::LineStart, _) => Self::InLine,
            _ => self,
        })
    }

    fn skip(&mut self, count: u64) {
        *self = match *self {
            Self::BehindHead(received) => Self::BehindHead(received.saturating_add(count)),
            Self::Body(missing) if missing > count => Self::Body(missing - count),
            Self::Body(missing) if missing == count => Self::Method,
            Self::Body(_) => Self::Unknown,
            other => other,
        };
    }
}

fn begins_with_utf8(bytes: &[u8]) -> bool {
    bytes.split(|byte| *byte == b' ').next().is_some_and(|word| str::from_utf8(word).is_ok())
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    #[test]
    fn only_what_cannot_be_passed_on_is_encoded() {
        let encoded =
            |bytes: &[u8]| StreamPosition::default().advance(bytes).map(|new| String::from_utf8(new).unwrap());
        assert_eq!(encoded(b"GET /`\"?q={\"\xe4\"}<` HTTP/1.1").unwrap(), "GET /%60\"?q={%22%E4%22}%3C` HTTP/1.1");
        assert_eq!(encoded("GET /ä?q=|ö HTTP/1.1\r\nA: /<\r\n".as_bytes()), None);
    }

    proptest! {
        #[test]
        fn bodies_and_headers_are_never_changed(
            bodies in vec("(GET /<x HTTP/1.1|\r\n|\n| |x){0,12}", 1..5),
            piece in 1..120_usize,
            is_pipelined: bool,
        ) {
            const HEAD: &str = "\r\nPUT /<target HTTP/1.1\r\nA: /<\n\r\n";
            let requests: Vec<_> = bodies.iter().map(|body| format!("{HEAD}{body}")).collect();
            let writes = if is_pipelined { vec![requests.concat()] } else { requests.clone() };

            let mut position = StreamPosition::default();
            let mut unparsed = bodies.iter().peekable();
            let mut end_of_head = HEAD.len();
            let mut received = 0;
            let mut passed = Vec::new();
            for bytes in writes.iter().flat_map(|write| write.as_bytes().chunks(piece)) {
                passed.extend(position.advance(bytes).unwrap_or_else(|| bytes.to_vec()));
                received += bytes.len();
                while let Some(body) = unparsed.next_if(|_| received >= end_of_head) {
                    position.expect_body(Some(body.len() as u64));
                    end_of_head += body.len() + HEAD.len();
                }
            }

            let passed = String::from_utf8(passed).unwrap();
            prop_assert_eq!(passed.replace("%3Ctarget", "<target"), requests.concat());
            prop_assert!(is_pipelined || !passed.contains("<target"));
        }
    }
}
