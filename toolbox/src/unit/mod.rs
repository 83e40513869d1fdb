//! Parses and formats byte sizes, durations and ages as Docker and Go do.

mod age;
mod bytes;
mod duration;

pub use age::format_age;
pub use bytes::{format_bytes, format_bytes_binary, format_bytes_short, parse_bytes};
pub use duration::{compose_duration, format_duration, format_nanoseconds, go_duration, parse_duration};

/// The error for a string that is not a valid size or duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    /// The string does not have the form `NUMBER[b|k|m|g|t|p][b|ib]`.
    #[error("invalid size {0:?}: expected a number with an optional unit, such as 512m or 1.5gb")]
    Size(String),
    /// The size does not fit into 64 bits.
    #[error("invalid size {0:?}: it is too large")]
    TooLarge(String),
    /// The string is not a sequence of `NUMBER UNIT`.
    #[error("invalid duration {0:?}: expected numbers with units, such as 1m30s or 500ms")]
    Duration(String),
}
