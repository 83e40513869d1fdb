//! Measures devices regularly, adds up the usage of their holders, and detects faults.

mod declared;
mod faults;
mod sysfs;
mod uses;

use std::path::Path;
use std::time::Duration;

use hoist_proto::spec::DeviceMetrics;

pub(crate) use faults::{DeviceFault, FaultTracker};
pub(crate) use uses::UsageByHolder;

use crate::DeclaredDevices;
use crate::check_result::DeviceCheckResult;
use crate::inventory::{InventoryDevice, InventoryKind, Source};
use crate::nvidia::NvidiaGpus;

/// How often to measure the devices.
pub const MEASURE_INTERVAL: Duration = Duration::from_secs(2);

/// The measurements of a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeasuredDevice {
    pub kind: String,
    pub name: String,
    pub figures: DeviceMetrics,
}

/// Checks one device. The node's settings for its kind take precedence over the driver.
pub(crate) fn check_device(
    nvidia: &NvidiaGpus,
    declared: Option<&DeclaredDevices>,
    kind: &InventoryKind,
    device: &InventoryDevice,
) -> DeviceCheckResult {
    let mut seen = match kind.source {
        Source::Nvidia => nvidia.check_device(device),
        Source::Sysfs => {
            DeviceCheckResult { figures: sysfs::read_metrics(Path::new("/sys"), &device.facts.pci), fault: None }
        }
        Source::Cdi | Source::Declared => DeviceCheckResult::default(),
    };
    if let Some(declared) = declared {
        seen.figures = declared::read_metrics(declared, device.index).or(seen.figures);
        seen.fault = declared::fault(declared, device.index).or(seen.fault);
    }
    seen
}
