//! The setting `timeline` of daemon.json.

use std::time::Duration;

use hoist_proto::clock::Timestamp;
use hoist_toolbox::unit;
use serde::{Deserialize, Deserializer, de::Error as _};

const DEFAULT_MAX_AGE: Duration = Duration::from_hours(90 * 24);
const DEFAULT_MAX_SIZE: u64 = 64 << 20;
const SMALLEST_MAX_SIZE: u64 = 64 << 10;
/// A query or a compaction takes about a third as much memory while it runs.
const LARGEST_MAX_SIZE: u64 = 1 << 30;

/// How much a journal keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[serde(expecting = "an object with max-age and max-size")]
pub struct JournalLimits {
    #[serde(deserialize_with = "age")]
    pub max_age: Duration,
    /// In bytes.
    #[serde(deserialize_with = "size")]
    pub max_size: u64,
}

impl Default for JournalLimits {
    fn default() -> Self {
        Self { max_age: DEFAULT_MAX_AGE, max_size: DEFAULT_MAX_SIZE }
    }
}

impl JournalLimits {
    /// Returns the time before which entries have expired.
    pub(crate) fn expiry(self, now: Timestamp) -> Timestamp {
        now.checked_sub(self.max_age).unwrap_or(Timestamp::MIN)
    }
}

fn age<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(deserializer)?;
    let age = unit::parse_duration(&text).ok().filter(|age| !age.is_zero());

    age.ok_or_else(|| D::Error::custom(format!("invalid age {text:?}: expected a duration, such as 90d")))
}

fn size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let value = serde_json::Value::deserialize(deserializer)?;
    let bytes = value.as_u64().or_else(|| unit::parse_bytes(value.as_str()?).ok());

    bytes
        .filter(|bytes| (SMALLEST_MAX_SIZE..=LARGEST_MAX_SIZE).contains(bytes))
        .ok_or_else(|| D::Error::custom(format!("invalid size {value}: expected 64k to 1g")))
}
