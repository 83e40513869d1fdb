//! Base 36: digits and lower-case letters, as in Swarm's tokens.

const BASE36_DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// Encodes big-endian bytes as a number in base 36, padded with zeros to `width`.
pub(crate) fn encode(bytes: &[u8], width: usize) -> String {
    let mut number = bytes.to_vec();
    let mut digits = Vec::with_capacity(width);
    while number.iter().any(|byte| *byte != 0) {
        let mut rest = 0_u32;
        for byte in &mut number {
            let value = (rest << 8) | u32::from(*byte);
            *byte = u8::try_from(value / 36).expect("the rest is below 36, so the quotient is below 256");
            rest = value % 36;
        }
        digits.push(BASE36_DIGITS[rest as usize]);
    }
    while digits.len() < width {
        digits.push(b'0');
    }
    digits.iter().rev().map(|digit| char::from(*digit)).collect()
}

pub(crate) fn is_valid(text: &str, width: usize) -> bool {
    text.len() == width && text.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase())
}

/// Returns a secret of 128 random bits, as 25 characters.
pub fn secret() -> String {
    encode(&random::<16>(), 25)
}

pub(crate) use hoist_toolbox::random;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encode_pads_with_leading_zeros() {
        assert_eq!(encode(&[0, 35], 3), "00z");
        assert_eq!(encode(&[1, 0], 3), "074");
        // The largest numbers need the full width.
        assert_eq!(encode(&[255; 32], 50).len(), 50);
        assert_eq!(encode(&[255; 16], 25).len(), 25);
        assert!(is_valid(&secret(), 25));
    }
}
