//! The JSON form of health checks, which images' configurations and Docker's API have in common.

use std::time::Duration;

use hoist_proto::spec::Healthcheck;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::or_default;

/// Docker's `HealthConfig`: durations are in nanoseconds, and 0 means that a value is inherited.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthConfig {
    /// `["NONE"]`, `["CMD", …]`, `["CMD-SHELL", text]`, or empty to inherit.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub test: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub interval: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub timeout: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub start_period: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub start_interval: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub retries: i64,
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

impl From<&Healthcheck> for HealthConfig {
    fn from(check: &Healthcheck) -> Self {
        let nanos = |time: Option<Duration>| time.map_or(0, |time| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX));
        Self {
            test: check.test.clone(),
            interval: nanos(check.interval),
            timeout: nanos(check.timeout),
            start_period: nanos(check.start_period),
            start_interval: nanos(check.start_interval),
            retries: check.retries.map_or(0, i64::from),
        }
    }
}

impl From<HealthConfig> for Healthcheck {
    /// Treats negative numbers, which are meaningless, as 0.
    fn from(config: HealthConfig) -> Self {
        let time = |nanos: i64| u64::try_from(nanos).ok().filter(|nanos| *nanos > 0).map(Duration::from_nanos);
        Self {
            test: config.test,
            interval: time(config.interval),
            timeout: time(config.timeout),
            start_period: time(config.start_period),
            start_interval: time(config.start_interval),
            retries: u32::try_from(config.retries).ok().filter(|retries| *retries > 0),
        }
    }
}

pub(crate) fn serialize<S: Serializer>(check: &Option<Healthcheck>, serializer: S) -> Result<S::Ok, S::Error> {
    check.as_ref().map(HealthConfig::from).serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Healthcheck>, D::Error> {
    Ok(Option::<HealthConfig>::deserialize(deserializer)?.map(Healthcheck::from))
}
