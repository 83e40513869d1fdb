//! The faults of devices. A device with a fault is set aside automatically, and returned once it has worked for a
//! while.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hoist_choice::Key;

/// How long a device must work before it is returned.
const WELL_FOR: Duration = Duration::from_secs(6);

/// A device's fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) reason: String,
    /// The time since which the fault has not been seen.
    well: Option<Instant>,
}

/// The faults of all devices.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    pub(crate) known: BTreeMap<Key, Fault>,
}

impl Faults {
    /// Records the result of checking a device; returns whether the device was set aside or returned because of it.
    pub(crate) fn note(&mut self, key: &Key, seen: Option<String>, now: Instant) -> bool {
        match (seen, self.known.get_mut(key)) {
            (Some(reason), None) => {
                tracing::warn!(device = format!("{}={}", key.0, key.1), reason, "setting a device aside");
                self.known.insert(key.clone(), Fault { reason, well: None });
                true
            }
            (Some(reason), Some(fault)) => {
                let other = fault.reason != reason;
                *fault = Fault { reason, well: None };
                other
            }
            (None, Some(fault)) => {
                let well = *fault.well.get_or_insert(now);
                if now.duration_since(well) < WELL_FOR {
                    return false;
                }
                tracing::info!(device = format!("{}={}", key.0, key.1), "returning a device");
                self.known.remove(key);
                true
            }
            (None, None) => false,
        }
    }

    /// Returns a device by command, until a fault is seen again.
    pub(crate) fn forgive(&mut self, key: &Key) {
        self.known.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_returns_when_it_has_been_well_for_a_while() {
        let (mut faults, key, start) = (Faults::default(), ("gpu".to_owned(), "0".to_owned()), Instant::now());
        let broken = || Some("fan".to_owned());
        assert!(faults.note(&key, broken(), start));
        assert!(!faults.note(&key, broken(), start));
        assert!(!faults.note(&key, None, start));
        assert!(!faults.note(&key, broken(), start + WELL_FOR), "it was not well all the time");
        assert!(!faults.note(&key, None, start + WELL_FOR));
        assert!(faults.note(&key, None, start + WELL_FOR * 2));
        assert!(faults.known.is_empty());
    }
}
