//! Parses and formats sizes, durations and file modes in the formats of compose files.

use std::fmt;
use std::str::FromStr;

use hoist_toolbox::unit::{self, UnitError};
use serde::de::{self, Deserializer, Visitor};
use serde::{Deserialize, Serialize, Serializer};

/// The reason why a text is not a valid scalar.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScalarError {
    /// Not an amount with one of the byte units.
    #[error("\"{0}\" is not a byte size such as 512m or 2gb")]
    ByteSize(String),
    /// Not a sequence of amounts with a time unit each.
    #[error("\"{0}\" is not a duration such as 10s or 1m30s")]
    Duration(String),
    /// Not an octal number of at most four digits.
    #[error("\"{0}\" is not an octal file mode such as 0440")]
    FileMode(String),
    /// A number that the type cannot hold.
    #[error("\"{0}\" is too large")]
    TooLarge(String),
}

/// A number of bytes (11-extension.md, "Specifying byte values"). The units are powers of 1024. Negative only where -1
/// means "no limit".
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize(pub i64);

impl FromStr for ByteSize {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        if text.trim() == "-1" {
            return Ok(ByteSize(-1));
        }
        let bytes = unit::parse_bytes(text).map_err(|error| match error {
            UnitError::TooLarge(text) => ScalarError::TooLarge(text),
            _ => ScalarError::ByteSize(text.to_owned()),
        })?;
        i64::try_from(bytes).map(ByteSize).map_err(|_| ScalarError::TooLarge(text.to_owned()))
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A duration in nanoseconds, never negative (11-extension.md, "Specifying durations"; days and weeks are also
/// accepted).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Duration(pub u64);

impl Duration {
    /// Returns the duration as the standard library's type.
    pub fn as_std(self) -> std::time::Duration {
        std::time::Duration::from_nanos(self.0)
    }

    /// Creates a duration from a whole number of seconds.
    pub const fn from_secs(seconds: u64) -> Self {
        Duration(seconds * 1_000_000_000)
    }
}

impl FromStr for Duration {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        let duration = unit::compose_duration(text.trim()).ok_or_else(|| ScalarError::Duration(text.to_owned()))?;
        u64::try_from(duration.as_nanos()).map(Duration).map_err(|_| ScalarError::TooLarge(text.to_owned()))
    }
}

impl fmt::Display for Duration {
    /// Writes `1m30s`, `1.5s` or `250ms`, the format of Go programs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&unit::format_duration(self.as_std()))
    }
}

/// Permission bits. Text is parsed as octal; a YAML number is the mode itself (`0440` is already octal in YAML).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileMode(pub u32);

impl FromStr for FileMode {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        let bad = || ScalarError::FileMode(text.to_owned());
        let digits = text.trim();
        let digits = digits.strip_prefix("0o").unwrap_or(digits);
        if digits.starts_with(['+', '-']) {
            return Err(bad());
        }
        match u32::from_str_radix(digits, 8) {
            Ok(mode) if mode <= 0o7777 => Ok(FileMode(mode)),
            _ => Err(bad()),
        }
    }
}

impl fmt::Display for FileMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0{:o}", self.0)
    }
}

/// Implements serde for a scalar that is written as text, and read from text or a number.
macro_rules! text_or_number {
    ($name:ident, $expected:literal, $from_number:expr) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct TextOrNumberVisitor;
                impl Visitor<'_> for TextOrNumberVisitor {
                    type Value = $name;
                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        f.write_str($expected)
                    }
                    fn visit_str<E: de::Error>(self, text: &str) -> Result<$name, E> {
                        text.parse().map_err(E::custom)
                    }
                    fn visit_i64<E: de::Error>(self, number: i64) -> Result<$name, E> {
                        let convert: fn(i64) -> Option<$name> = $from_number;
                        convert(number).ok_or_else(|| E::custom(format_args!("{number} is not {}", $expected)))
                    }
                    fn visit_u64<E: de::Error>(self, number: u64) -> Result<$name, E> {
                        match i64::try_from(number) {
                            Ok(number) => self.visit_i64(number),
                            Err(_) => Err(E::custom(ScalarError::TooLarge(number.to_string()))),
                        }
                    }
                }
                deserializer.deserialize_any(TextOrNumberVisitor)
            }
        }
    };
}

text_or_number!(ByteSize, "a byte size", |n| (n >= -1).then_some(ByteSize(n)));
text_or_number!(Duration, "a duration", |n| u64::try_from(n).ok().map(Duration));
text_or_number!(FileMode, "a file mode", |n| u32::try_from(n).ok().filter(|m| *m <= 0o7777).map(FileMode));

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_sizes_are_parsed_with_units() {
        for (text, bytes) in [
            ("2b", 2),
            ("1024kb", 1 << 20),
            ("2048k", 2 << 20),
            ("300m", 300 << 20),
            ("1gb", 1 << 30),
            ("1.5g", 3 << 29),
            ("-1", -1),
            ("12", 12),
            ("1 MB", 1 << 20),
        ] {
            assert_eq!(text.parse(), Ok(ByteSize(bytes)), "{text}");
        }
        for text in ["", "m", "12xb", "-5m", "1..2k", "99999999999999999999"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
    }

    #[test]
    fn durations_are_parsed_and_formatted() {
        for (text, printed) in [
            ("10ms", "10ms"),
            ("40s", "40s"),
            ("1m30s", "1m30s"),
            ("1h5m30s20ms", "1h5m30.02s"),
            ("90s", "1m30s"),
            ("1.5h", "1h30m0s"),
            ("100us", "100\u{b5}s"),
            ("0", "0s"),
            ("1d", "24h0m0s"),
        ] {
            assert_eq!(text.parse::<Duration>().unwrap().to_string(), printed, "{text}");
        }
        for text in ["", "10", "s", "1x", "1m 2s", "9999999999999h", "-1s"] {
            assert!(text.parse::<Duration>().is_err(), "{text}");
        }
    }

    #[test]
    fn file_modes_are_parsed_as_octal() {
        assert_eq!("0440".parse(), Ok(FileMode(0o440)));
        assert_eq!("0o440".parse(), Ok(FileMode(0o440)));
        assert_eq!(FileMode(0o440).to_string(), "0440");
        assert!("0888".parse::<FileMode>().is_err());
    }
}
