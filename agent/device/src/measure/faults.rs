//! The faults of devices. A device with a fault is set aside automatically, and returned once it has worked for a
//! while.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hoist_choice::DeviceKey;

/// How long a device must work before it is returned.
const RECOVERY_PERIOD: Duration = Duration::from_secs(6);

/// A device's fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeviceFault {
    pub(crate) reason: String,
    /// The time since which the fault has not been seen.
    well: Option<Instant>,
}

/// The faults of all devices.
#[derive(Debug, Default)]
pub(crate) struct FaultTracker {
    pub(crate) known: BTreeMap<DeviceKey, DeviceFault>,
}

impl FaultTracker {
    /// Records the result of checking a device; returns whether the device was set aside or returned because of it.
    pub(crate) fn record_check(&mut self, key: &DeviceKey, seen: Option<String>, now: Instant) -> bool {
        match (seen, self.known.get_mut(key)) {
            (Some(reason), None) => {
                tracing::warn!(device = format!("{}={}", key.0, key.1), reason, "setting a device aside");
                self.known.insert(key.clone(), DeviceFault { reason, well: None });
                true
            }
            (Some(reason), Some(fault)) => {
                let other = fault.reason != reason;
                *fault = DeviceFault { reason, well: None };
                other
            }
            (None, Some(fault)) => {
                let well = *fault.well.get_or_insert(now);
                if now.duration_since(well) < RECOVERY_PERIOD {
                    return false;
                }
                tracing::info!(device = format!("{}={}", key.0, key.1), "returning a device");
                self.known.remove(key);
                true
            }
            (None, None) => false,
        }
    }

    /// Makes a device available again on a user's command, until a fault is seen again.
    pub(crate) fn clear_fault(&mut self, key: &DeviceKey) {
        self.known.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faulty_device_is_available_again_after_the_recovery_period() {
        let (mut faults, key, start) = (FaultTracker::default(), ("gpu".to_owned(), "0".to_owned()), Instant::now());
        let broken = || Some("fan".to_owned());
        assert!(faults.record_check(&key, broken(), start));
        assert!(!faults.record_check(&key, broken(), start));
        assert!(!faults.record_check(&key, None, start));
        assert!(!faults.record_check(&key, broken(), start + RECOVERY_PERIOD), "it was not well all the time");
        assert!(!faults.record_check(&key, None, start + RECOVERY_PERIOD));
        assert!(faults.record_check(&key, None, start + RECOVERY_PERIOD * 2));
        assert!(faults.known.is_empty());
    }
}
