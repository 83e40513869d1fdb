//! What jobs are charged, and the limits that this counts against.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::id::NodeId;

/// What the jobs of a partition can hold at a time; `None` means no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PartitionQuota {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub devices: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u32>,
    /// A size such as `512g`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jobs: Option<u32>,
}

/// The calendar period, in UTC, after which `device_hours` are counted from zero again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BudgetPeriod {
    Day,
    /// From Monday to Sunday.
    Week,
    #[default]
    Month,
    Quarter,
    Year,
}

/// How firmly a running job holds its resources. It gives way to jobs with a greater value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobStanding {
    /// Preemptible, and beyond a quota.
    OnLoan,
    /// Preemptible, but within what other jobs leave of its quotas.
    Preemptible,
    #[default]
    Regular,
}

impl JobStanding {
    pub fn is_regular(&self) -> bool {
        *self == Self::Regular
    }
}

/// What all tasks of an attempt keep from other jobs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobCharge {
    /// The devices that it holds, including the unused GPUs of whole nodes.
    pub devices: f64,
    /// Further GPUs, whose CPUs or memory it has taken.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stranded: BTreeMap<NodeId, f64>,
    pub nano_cpus: u64,
    pub memory: u64,
}

impl JobCharge {
    /// Returns the number of held and stranded devices.
    pub fn all_devices(&self) -> f64 {
        self.stranded.values().fold(self.devices, |sum, stranded| sum + stranded)
    }
}

/// The kind of an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccountKind {
    User,
    Project,
}

impl std::fmt::Display for AccountKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::User => "user",
            Self::Project => "project",
        })
    }
}

/// The `device_hours` of an account in the current period.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DeviceBudget {
    pub kind: AccountKind,
    pub name: String,
    pub hours: f64,
    /// Includes the time for which running jobs have run.
    pub used_hours: f64,
    /// What running jobs may still use until their time limits.
    pub reserved_hours: f64,
    /// The start of the next period.
    pub renews: Timestamp,
}

impl DeviceBudget {
    /// Returns the hours that are neither used nor reserved; negative if the budget is overdrawn.
    pub fn left_hours(&self) -> f64 {
        self.hours - self.used_hours - self.reserved_hours
    }
}
