//! The fields of a 512-byte header: their positions, and numbers in octal or base 256.

use std::io::BufRead;

use super::{TAR_BLOCK_BYTES, TarError};

pub(super) type HeaderBlock = [u8; TAR_BLOCK_BYTES];

pub(super) const NAME_FIELD: std::ops::Range<usize> = 0..100;
pub(super) const MODE_FIELD: std::ops::Range<usize> = 100..108;
pub(super) const UID_FIELD: std::ops::Range<usize> = 108..116;
pub(super) const GID_FIELD: std::ops::Range<usize> = 116..124;
pub(super) const SIZE_FIELD: std::ops::Range<usize> = 124..136;
pub(super) const MTIME_FIELD: std::ops::Range<usize> = 136..148;
pub(super) const CHECKSUM_FIELD: std::ops::Range<usize> = 148..156;
pub(super) const TYPEFLAG_OFFSET: usize = 156;
pub(super) const LINKNAME_FIELD: std::ops::Range<usize> = 157..257;
pub(super) const MAGIC_FIELD: std::ops::Range<usize> = 257..265;
pub(super) const DEVMAJOR_FIELD: std::ops::Range<usize> = 329..337;
pub(super) const DEVMINOR_FIELD: std::ops::Range<usize> = 337..345;
pub(super) const PREFIX_FIELD: std::ops::Range<usize> = 345..500;

pub(super) const USTAR_MAGIC: &[u8; 8] = b"ustar\x0000";

/// Reads a text field, which ends at the first NUL.
pub(super) fn text(field: &[u8]) -> &[u8] {
    field.split(|b| *b == 0).next().unwrap_or_default()
}

/// Reads a number field: octal, or base 256 if the first bit is set. Empty fields are 0.
pub(super) fn number(field: &[u8], what: &'static str) -> Result<i64, TarError> {
    let bad = || TarError::Header(what);
    match field.first() {
        Some(first) if first & 0x80 != 0 => {
            // Two's complement over the whole field; the highest bit marks the format.
            let negative = first & 0x40 != 0;
            let mut value: i128 = if negative { -1 } else { 0 };
            for (i, byte) in field.iter().enumerate() {
                let byte = if i == 0 { if negative { byte | 0x80 } else { byte & 0x7f } } else { *byte };
                value = (value << 8) | i128::from(byte);
            }
            i64::try_from(value).map_err(|_| bad())
        }
        _ => {
            let trimmed: &[u8] = field.trim_ascii_start();
            let digits = trimmed.split(|b| matches!(b, 0 | b' ')).next().unwrap_or_default();
            let mut value: i64 = 0;
            for digit in digits {
                if !(b'0'..=b'7').contains(digit) {
                    return Err(bad());
                }
                value = value.checked_mul(8).and_then(|v| v.checked_add(i64::from(digit - b'0'))).ok_or_else(bad)?;
            }
            Ok(value)
        }
    }
}

/// Reads a number that cannot be negative.
pub(super) fn unsigned(field: &[u8], what: &'static str) -> Result<u64, TarError> {
    u64::try_from(number(field, what)?).map_err(|_| TarError::Header(what))
}

/// Returns the sums of the header's bytes with blanks in place of the checksum, once with unsigned and once with signed
/// bytes, as old programs did.
pub(super) fn checksums(block: &HeaderBlock) -> (i64, i64) {
    let (mut unsigned, mut signed) = (0i64, 0i64);
    for (i, byte) in block.iter().enumerate() {
        let byte = if CHECKSUM_FIELD.contains(&i) { b' ' } else { *byte };
        unsigned += i64::from(byte);
        signed += i64::from(byte as i8);
    }
    (unsigned, signed)
}

/// Writes `value` in octal with a final NUL; false if it does not fit.
pub(super) fn put_octal(field: &mut [u8], value: u64) -> bool {
    let width = field.len() - 1;
    let digits = (u64::BITS - value.leading_zeros()).div_ceil(3);
    if digits as usize > width {
        return false;
    }

    let mut rest = value;
    for digit in field[..width].iter_mut().rev() {
        *digit = b'0' + (rest % 8) as u8;
        rest /= 8;
    }
    field[width] = 0;
    true
}

pub(super) fn read_block(reader: &mut impl BufRead, block: &mut HeaderBlock) -> Result<(), TarError> {
    reader.read_exact(block).map_err(TarError::Io)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn octal_and_base256_numbers_are_parsed() {
        assert_eq!(number(b"0000644\0", "x").unwrap(), 0o644);
        assert_eq!(number(b"   644 \0", "x").unwrap(), 0o644);
        assert_eq!(number(b"\0\0\0\0", "x").unwrap(), 0);
        assert_eq!(number(b"\x80\0\0\0\0\0\x01\0", "x").unwrap(), 256);
        assert_eq!(number(b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff", "x").unwrap(), -1);
        assert!(number(b"12x4567\0", "x").is_err());
        assert!(number(b"99999999", "x").is_err());
        let mut field = [0u8; 8];
        assert!(put_octal(&mut field, 0o7777777) && !put_octal(&mut field, 0o10000000));
    }

    proptest! {
        #[test]
        fn arbitrary_number_fields_never_panic(field in proptest::collection::vec(any::<u8>(), 0..16)) {
            let _ = number(&field, "x");
        }
    }
}
