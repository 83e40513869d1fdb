//! Detects the keys that detach a client and leave the process running.

use crate::error::ApiError;

/// A sequence of keys to detect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DetachKeys {
    keys: Vec<u8>,
    matched: usize,
}

impl Default for DetachKeys {
    /// Ctrl-P, Ctrl-Q.
    fn default() -> Self {
        Self { keys: vec![16, 17], matched: 0 }
    }
}

impl DetachKeys {
    /// Parses a sequence such as `ctrl-p,ctrl-q` or `ctrl-a,d`; the default applies if it is empty.
    ///
    /// # Errors
    /// 400, naming the invalid key.
    pub fn parse(text: &str) -> Result<Self, ApiError> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let keys = text.split(',').map(|key| {
            let code = match key.as_bytes() {
                [byte] => Some(*byte),
                [b'c', b't', b'r', b'l', b'-', key] => match key {
                    b'a'..=b'z' => Some(key - b'a' + 1),
                    b'@' => Some(0),
                    b'[' | b'\\' | b']' | b'^' | b'_' => Some(key - b'[' + 27),
                    _ => None,
                },
                _ => None,
            };
            code.ok_or_else(|| ApiError::bad_request(format!("Invalid detach keys ({text}): unknown key {key:?}")))
        });
        Ok(Self { keys: keys.collect::<Result<_, _>>()?, matched: 0 })
    }

    /// Passes on input that is not part of the sequence; returns true once the sequence is complete.
    pub fn watch(&mut self, input: &[u8], passed: &mut Vec<u8>) -> bool {
        for byte in input {
            if *byte == self.keys[self.matched] {
                self.matched += 1;
                if self.matched == self.keys.len() {
                    self.matched = 0;
                    return true;
                }
                continue;
            }
            // The keys that were held back belong to the process, and this one may start a new sequence.
            passed.extend_from_slice(&self.keys[..self.matched]);
            self.matched = 0;
            if *byte == self.keys[0] && self.keys.len() > 1 {
                self.matched = 1;
            } else {
                passed.push(*byte);
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_parsed() {
        assert_eq!(DetachKeys::parse("ctrl-p,ctrl-q").unwrap(), DetachKeys::default());
        assert_eq!(DetachKeys::parse("ctrl-[,a").unwrap().keys, [27, b'a']);
        assert!(DetachKeys::parse("ctrl-1").unwrap_err().message.contains("ctrl-1"));
        assert!(DetachKeys::parse("a,,b").is_err());
    }

    #[test]
    fn partial_detach_sequence_is_forwarded() {
        let mut keys = DetachKeys::default();
        let mut passed = Vec::new();
        assert!(!keys.watch(b"ab\x10", &mut passed));
        assert_eq!(passed, b"ab");
        assert!(!keys.watch(b"\x10c", &mut passed));
        assert_eq!(passed, b"ab\x10\x10c");
        assert!(!keys.watch(b"\x10", &mut passed));
        assert!(keys.watch(b"\x11rest", &mut passed));
        assert_eq!(passed, b"ab\x10\x10c");
    }
}
