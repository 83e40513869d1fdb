//! The result of checking a device's health and load.

use hoist_proto::spec::DeviceMetrics;

/// The result of checking a device once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DeviceCheckResult {
    pub(crate) figures: Option<DeviceMetrics>,
    /// A description of the device's fault, if it has one.
    pub(crate) fault: Option<String>,
}
