//! The limits of accounts and partitions.

use std::collections::BTreeMap;

/// The limits of a user, a project or a partition; `None` means no limit.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Quota {
    /// Maximum number of devices of all kinds in use at once.
    pub devices: Option<u32>,
    pub cpus: Option<u32>,
    /// Memory in bytes.
    pub memory: Option<u64>,
    /// Maximum number of jobs running at once.
    pub jobs: Option<u32>,
    /// Maximum number of device hours in the current period.
    pub device_hours: Option<f64>,
    /// Those of the device hours that are used, or that running jobs may still use.
    pub spent_hours: f64,
}

/// The limits of all accounts.
#[derive(Debug, Clone, Default)]
pub struct Quotas {
    pub users: BTreeMap<String, Quota>,
    pub projects: BTreeMap<String, Quota>,
}
