//! Recognises the detach keys, which are `ctrl-p,ctrl-q` by default.

use crate::failure::Failure;

/// Finds the key sequence for detaching in typed input.
#[derive(Debug, Clone)]
pub struct DetachKeys {
    keys: Vec<u8>,
    matched: usize,
}

impl Default for DetachKeys {
    fn default() -> Self {
        Self { keys: vec![16, 17], matched: 0 }
    }
}

impl DetachKeys {
    /// Parses a sequence such as `ctrl-a,d`; `None` means the default.
    pub fn parse(text: Option<&str>) -> Result<Self, Failure> {
        let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(Self::default()) };
        let fail = || {
            Failure::usage(format!(
                "invalid value {text:?} for --detach-keys: expected keys such as ctrl-a,d (a letter, or ctrl- and a letter or one of @[\\]^_)"
            ))
        };
        let keys = text
            .split(',')
            .map(|key| match key.strip_prefix("ctrl-") {
                Some(control) => match control.as_bytes() {
                    [letter @ b'a'..=b'z'] => Ok(letter - b'a' + 1),
                    [letter @ b'@'..=b'_'] => Ok(letter - b'@'),
                    _ => Err(fail()),
                },
                None => match key.as_bytes() {
                    [letter] => Ok(*letter),
                    _ => Err(fail()),
                },
            })
            .collect::<Result<_, _>>()?;
        Ok(Self { keys, matched: 0 })
    }

    /// Returns the bytes to pass on to the container, and whether the sequence is complete.
    pub fn filter(&mut self, typed: &[u8]) -> (Vec<u8>, bool) {
        let mut out = Vec::with_capacity(typed.len());
        for byte in typed {
            if self.keys.get(self.matched) == Some(byte) {
                self.matched += 1;
                if self.matched == self.keys.len() {
                    self.matched = 0;
                    return (out, true);
                }
                continue;
            }
            // The input is not the detach sequence, so forward the bytes that were held back.
            out.extend_from_slice(&self.keys[..self.matched]);
            self.matched = 0;
            if self.keys.first() == Some(byte) {
                self.matched = 1;
            } else {
                out.push(*byte);
            }
        }
        (out, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detach_keys_match_across_reads_and_partial_matches_are_buffered() {
        let mut keys = DetachKeys::default();
        assert_eq!(keys.filter(b"ab\x10"), (b"ab".to_vec(), false));
        assert_eq!(keys.filter(b"x"), (b"\x10x".to_vec(), false));
        assert_eq!(keys.filter(b"\x10\x10"), (b"\x10".to_vec(), false));
        assert_eq!(keys.filter(b"\x11rest"), (Vec::new(), true));
    }

    #[test]
    fn detach_key_sequences_are_parsed_and_validated() {
        assert_eq!(DetachKeys::parse(Some("ctrl-a,d")).unwrap().keys, [1, b'd']);
        assert_eq!(DetachKeys::parse(Some("ctrl-\\")).unwrap().keys, [28]);
        assert_eq!(DetachKeys::parse(Some("")).unwrap().keys, [16, 17]);
        assert!(DetachKeys::parse(Some("ctrl-!")).is_err());
        assert!(DetachKeys::parse(Some("a,,b")).is_err());
    }
}
