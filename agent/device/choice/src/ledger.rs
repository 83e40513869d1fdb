//! Records who holds which device. This is only kept in memory, as each container's state and each task contains its
//! own part of it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The key of a device in the ledger: its kind and its name.
pub type DeviceKey = (String, String);

/// The part of a device that one holder has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceHold {
    /// A container's id, or a name that another kind of holder chose.
    pub holder: String,
    /// The number of parts; `None` is the whole device, exclusively. With 0, the device is shared with any number of
    /// others that also hold 0 parts.
    pub parts: Option<u32>,
}

/// All current holds.
#[derive(Debug, Clone, Default)]
pub struct DeviceLedger {
    holds: BTreeMap<DeviceKey, Vec<DeviceHold>>,
}

impl DeviceLedger {
    pub fn holds(&self, key: &DeviceKey) -> &[DeviceHold] {
        self.holds.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns how many parts of a device with `shares` parts are free; for a device that is only given whole, 0 or 1.
    pub fn free(&self, key: &DeviceKey, shares: u32) -> u32 {
        let taken: u32 = self.holds(key).iter().map(|hold| hold.parts.unwrap_or(shares)).sum();
        shares.saturating_sub(taken)
    }

    /// Returns whether a device with `shares` parts has room for another hold. Holds of 0 parts and holds of real parts
    /// cannot be combined on one device.
    pub fn has_room(&self, key: &DeviceKey, shares: u32, parts: Option<u32>) -> bool {
        let beside_others = self.holds(key).iter().filter(|hold| hold.parts == Some(0)).count();
        match parts {
            Some(0) => beside_others == self.holds(key).len(),
            parts => beside_others == 0 && self.free(key, shares) >= parts.unwrap_or(shares),
        }
    }

    /// Returns the kinds of all held devices; a kind can occur several times.
    pub fn kinds(&self) -> impl Iterator<Item = &str> {
        self.holds.keys().map(|(kind, _)| kind.as_str())
    }

    pub fn take(&mut self, key: DeviceKey, hold: DeviceHold) {
        self.holds.entry(key).or_default().push(hold);
    }

    /// Releases all devices of a holder; returns whether it held any.
    pub fn release(&mut self, holder: &str) -> bool {
        let mut any = false;
        self.holds.retain(|_, holds| {
            let before = holds.len();
            holds.retain(|hold| hold.holder != holder);
            any |= holds.len() != before;
            !holds.is_empty()
        });
        any
    }
}
