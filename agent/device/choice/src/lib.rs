//! Chooses devices for a request, given the existing devices and their holders.
//!
//! An engine chooses among the devices of its machine, and a scheduler among those of many nodes. Both use
//! [`choose_all`], so that they agree on which devices are free. A queue that checks many jobs and nodes calls
//! [`offer`] once for each request and kind of node, and then only counts. Start reading at `select.rs`.
//!
//! This crate does not block, write files or discover devices: that is the task of hoist-device.
#![forbid(unsafe_code)]

mod error;
mod ledger;
mod name;
mod offer;
mod request;
mod select;

pub use error::ChoiceError;
pub use ledger::{DeviceHold, DeviceKey, DeviceLedger};
pub use name::{InvalidDeviceName, QualifiedName, check_device, check_kind, is_qualified};
pub use offer::{DeviceOffer, OfferAlternative, OfferedDevice, offer};
pub use request::{DeviceRequirements, DeviceSelector, DeviceShare, ParsedDeviceRequest};
pub use select::{DevicePool, GpuFallbacks, choose_all, gpu_fallbacks, nearest_group};

#[cfg(test)]
mod tests;

/// The result of this crate's functions.
pub type Result<T, E = ChoiceError> = std::result::Result<T, E>;
