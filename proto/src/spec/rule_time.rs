//! Times in the queue's rules, whose keys name their unit: `default_time_hours: 1.5`.

use std::{fmt, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

pub type Hours = RuleTime<3600>;
pub type Minutes = RuleTime<60>;

/// A number of units from 0 to `u32::MAX`, which may have a fraction.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct RuleTime<const UNIT_SECONDS: u32>(f64);

// The number is never NaN.
impl<const UNIT_SECONDS: u32> Eq for RuleTime<UNIT_SECONDS> {}

impl<const UNIT_SECONDS: u32> RuleTime<UNIT_SECONDS> {
    pub const fn new(units: u32) -> Self {
        Self(units as f64)
    }

    pub fn has_fraction(self) -> bool {
        self.0.fract() != 0.0
    }

    /// Rounds to whole seconds, but not to zero, which turns some rules off.
    pub fn seconds(self) -> u64 {
        let rounded = (self.0 * f64::from(UNIT_SECONDS)).round() as u64;
        if self.0 > 0.0 { rounded.max(1) } else { 0 }
    }

    pub fn millis(self) -> u64 {
        self.seconds() * 1000
    }

    pub fn duration(self) -> Duration {
        Duration::from_secs(self.seconds())
    }
}

impl<const UNIT_SECONDS: u32> fmt::Display for RuleTime<UNIT_SECONDS> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl<const UNIT_SECONDS: u32> Serialize for RuleTime<UNIT_SECONDS> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Earlier releases read only integers.
        if self.has_fraction() { serializer.serialize_f64(self.0) } else { serializer.serialize_u32(self.0 as u32) }
    }
}

impl<'de, const UNIT_SECONDS: u32> Deserialize<'de> for RuleTime<UNIT_SECONDS> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let units = f64::deserialize(deserializer)?;
        if !(0.0..=f64::from(u32::MAX)).contains(&units) {
            return Err(de::Error::custom(format!("invalid time {units}: expected a number from 0 to {}", u32::MAX)));
        }
        Ok(Self(units))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_they_were_read() {
        for (text, seconds) in [("0", 0), ("2", 7200), ("1.5", 5400), ("0.1", 360), ("0.0001", 1)] {
            let hours: Hours = hoist_toolbox::json::from_str(text).unwrap();

            assert_eq!(hours.seconds(), seconds);
            assert_eq!(serde_json::to_string(&hours).unwrap(), text);
        }
    }
}
