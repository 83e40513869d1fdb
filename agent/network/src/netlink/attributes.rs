//! Netlink attributes: type, length and value, padded to four bytes, and nested in each other.

use std::net::IpAddr;

const NLA_F_NESTED: u16 = 1 << 15;
const NLA_TYPE_MASK: u16 = 0x3fff;

/// Appends attributes to a request.
///
/// nfnetlink expects numbers in network byte order, which the `be` methods write. rtnetlink mostly expects the
/// host's, which the `ne` methods write.
pub(crate) struct AttributeWriter<'a>(pub(crate) &'a mut Vec<u8>);

impl AttributeWriter<'_> {
    pub(crate) fn bytes(&mut self, kind: u16, value: &[u8]) -> &mut Self {
        let length = u16::try_from(value.len() + 4).expect("attribute values stay below 64 KiB");
        self.0.extend_from_slice(&length.to_ne_bytes());
        self.0.extend_from_slice(&kind.to_ne_bytes());
        self.0.extend_from_slice(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    /// Writes a NUL-terminated string.
    pub(crate) fn text(&mut self, kind: u16, value: &str) -> &mut Self {
        let mut bytes = value.as_bytes().to_vec();
        bytes.push(0);
        self.bytes(kind, &bytes)
    }

    pub(crate) fn be32(&mut self, kind: u16, value: u32) -> &mut Self {
        self.bytes(kind, &value.to_be_bytes())
    }

    pub(super) fn ne16(&mut self, kind: u16, value: u16) -> &mut Self {
        self.bytes(kind, &value.to_ne_bytes())
    }

    pub(super) fn ne32(&mut self, kind: u16, value: u32) -> &mut Self {
        self.bytes(kind, &value.to_ne_bytes())
    }

    /// Writes a boolean as one byte.
    pub(super) fn boolean(&mut self, kind: u16, on: bool) -> &mut Self {
        self.bytes(kind, &[on.into()])
    }

    pub(super) fn address(&mut self, kind: u16, address: IpAddr) -> &mut Self {
        match address {
            IpAddr::V4(v4) => self.bytes(kind, &v4.octets()),
            IpAddr::V6(v6) => self.bytes(kind, &v6.octets()),
        }
    }

    pub(crate) fn nest(&mut self, kind: u16, inside: impl FnOnce(&mut AttributeWriter<'_>)) -> &mut Self {
        let start = self.0.len();
        self.0.extend_from_slice(&[0; 2]);
        self.0.extend_from_slice(&(kind | NLA_F_NESTED).to_ne_bytes());
        inside(&mut AttributeWriter(self.0));
        let length = u16::try_from(self.0.len() - start).expect("nested attributes stay below 64 KiB");
        self.0[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        self
    }
}

/// Returns the attributes in `bytes` with their types; stops at the first malformed one.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let header = bytes.first_chunk::<4>()?;
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let kind = u16::from_ne_bytes([header[2], header[3]]) & NLA_TYPE_MASK;
        let value = bytes.get(4..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    })
}

/// Returns the value of the first attribute of this type.
pub(super) fn find(bytes: &[u8], wanted: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(kind, _)| *kind == wanted).map(|(_, value)| value)
}

/// Reads a number in the host's byte order; `value` must have exactly four bytes.
pub(super) fn read_ne32(value: &[u8]) -> Option<u32> {
    value.try_into().ok().map(u32::from_ne_bytes)
}

/// Reads an address, whose family follows from its length.
pub(crate) fn read_address(value: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(value).ok().map(IpAddr::from);
    v4.or_else(|| <[u8; 16]>::try_from(value).ok().map(IpAddr::from))
}

/// Reads a string, with or without a terminating NUL.
pub(super) fn read_text(value: &[u8]) -> Option<&str> {
    std::str::from_utf8(value.strip_suffix(b"\0").unwrap_or(value)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_round_trip() {
        let mut bytes = Vec::new();
        AttributeWriter(&mut bytes).text(1, "ab").nest(2, |a| {
            a.be32(3, 7).bytes(4, &[9; 16]);
        });
        let read: Vec<_> = attributes(&bytes).collect();
        assert_eq!(read[0], (1, &b"ab\0"[..]));
        let inner: Vec<_> = attributes(read[1].1).collect();
        assert_eq!(inner[0], (3, &[0, 0, 0, 7][..]));
        assert_eq!(inner[1].1.len(), 16);
    }

    #[test]
    fn iteration_stops_at_malformed_attribute() {
        assert_eq!(attributes(&[1, 0, 0]).count(), 0);
        assert_eq!(attributes(&[3, 0, 0, 0]).count(), 0);
        assert_eq!(attributes(&[200, 0, 0, 0, 1]).count(), 0);
        assert_eq!(attributes(&[4, 0, 0, 0, 9]).count(), 1);
    }
}
