//! The encoding of PMIx 2.1, which all later libraries still speak to a server of that version.
//!
//! Numbers are big-endian. A message is a sequence of arrays, each of which begins with its length, usually 1. Sizes,
//! `int`s and the values of keys begin with the number of their type.

use std::io;

use super::invalid;

const TYPE_STRING: u16 = 3;
const TYPE_INT32: u16 = 9;
const TYPE_UINT16: u16 = 13;
const TYPE_UINT32: u16 = 14;
const TYPE_UINT64: u16 = 15;
const TYPE_BYTES: u16 = 27;
const TYPE_RANK: u16 = 40;

/// The value of a key.
pub enum Value<'a> {
    Text(&'a str),
    U16(u16),
    U32(u32),
    Rank(u32),
    Bytes(&'a [u8]),
}

/// A message that is being written.
#[derive(Debug, Default)]
pub struct Writer(pub Vec<u8>);

impl Writer {
    /// Begins an array with one item.
    pub fn one(&mut self) -> &mut Self {
        self.u32(1)
    }

    pub fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend(bytes);
        self
    }

    fn u16(&mut self, number: u16) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    pub fn u32(&mut self, number: u32) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    pub fn string(&mut self, text: &str) -> &mut Self {
        self.u32(text.len() as u32 + 1).raw(text.as_bytes()).raw(&[0])
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.u16(TYPE_UINT64).raw(&(bytes.len() as u64).to_be_bytes()).raw(bytes)
    }

    /// Writes an array with one key and its value.
    pub fn entry(&mut self, key: &str, value: &Value<'_>) -> &mut Self {
        self.one().string(key);
        match *value {
            Value::Text(text) => self.u16(TYPE_STRING).string(text),
            Value::U16(number) => self.u16(TYPE_UINT16).u16(number),
            Value::U32(number) => self.u16(TYPE_UINT32).u32(number),
            Value::Rank(rank) => self.u16(TYPE_RANK).u32(rank),
            Value::Bytes(bytes) => self.u16(TYPE_BYTES).bytes(bytes),
        }
    }
}

/// The rest of a message that is being read. All methods fail if it is too short.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn raw(&mut self, count: usize) -> io::Result<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or_else(|| invalid("the message is too short"))?;
        self.0 = rest;
        Ok(taken)
    }

    fn number(&mut self, bytes: usize) -> io::Result<u64> {
        Ok(self.raw(bytes)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Skips the length of an array with one item.
    pub fn one(&mut self) -> io::Result<&mut Self> {
        if self.u32()? == 1 { Ok(self) } else { Err(invalid("expected a single item")) }
    }

    pub fn u8(&mut self) -> io::Result<u8> {
        Ok(self.number(1)? as u8)
    }

    pub fn u32(&mut self) -> io::Result<u32> {
        Ok(self.number(4)? as u32)
    }

    /// Reads a size or an `int`, whose width depends on the sender's machine.
    pub fn typed_number(&mut self) -> io::Result<u64> {
        match self.number(2)? as u16 {
            TYPE_INT32 | TYPE_UINT32 => self.number(4),
            TYPE_UINT64 => self.number(8),
            _ => Err(invalid("expected a number")),
        }
    }

    pub fn string(&mut self) -> io::Result<&'a [u8]> {
        let length = self.u32()?;
        let bytes = self.raw(length as usize)?;
        Ok(bytes.strip_suffix(&[0]).unwrap_or(bytes))
    }

    /// Reads a string without a length, as in the handshake.
    pub fn terminated_string(&mut self) -> io::Result<&'a [u8]> {
        let length = self.0.iter().position(|byte| *byte == 0).unwrap_or(self.0.len());
        Ok(&self.raw(length + 1)?[..length])
    }

    pub fn bytes(&mut self) -> io::Result<&'a [u8]> {
        let length = self.typed_number()?;
        self.raw(usize::try_from(length).unwrap_or(usize::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_truncated_ones_are_errors() {
        let mut writer = Writer::default();
        writer.one().string("name").bytes(b"data");
        let read = |message| {
            let mut reader = Reader(message);
            io::Result::Ok((reader.one()?.string()?, reader.bytes()?))
        };
        assert_eq!(read(&writer.0).unwrap(), (&b"name"[..], &b"data"[..]));
        assert!((0..writer.0.len()).all(|length| read(&writer.0[..length]).is_err()));
    }
}
