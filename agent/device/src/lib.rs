//! The devices of one machine: which exist, who holds them, and what a container that gets one must see.
//!
//! Devices come from four sources: CDI specifications, the node's own settings, the NVIDIA driver's library and sysfs.
//! In each case, a device is a name within a kind (`vendor.com/class`) and a set of CDI edits. Thus a GPU of any
//! vendor, an entry of a CDI file and a plain counter are all given to containers in the same way.
//!
//! This crate starts no containers and stores no state on disk. When an engine starts, it reports the current holders
//! again.
//!
//! The measurements and faults of devices are updated by regular calls of [`DeviceManager::poll_devices`] (`measure/`).
//! NVIDIA's driver is queried in a separate thread (`nvidia/`), as it may hang.
//!
//! The entry point is [`DeviceManager`]. Start reading at `inventory/` (which devices exist), then hoist-choice (which of
//! them a request gets: a pure function) and `cdi/` (how specifications are read and applied).
#![deny(unsafe_code)]

mod cache_file;
pub mod cdi;
mod char_links;
mod check_result;
mod cuda_test;
mod devices;
mod error;
mod grant;
mod inventory;
mod loader_cache;
mod measure;
mod nvidia;
mod pattern;

pub use cache_file::add_to_loader_cache;
pub use hoist_choice::{DeviceHold, DeviceShare, ParsedDeviceRequest};
pub use hoist_proto::spec::AssignedDevice as Assigned;

pub use cuda_test::run_cuda_test_if_invoked;
pub use devices::{DeviceManager, DeviceOptions};
pub use error::DeviceError;
pub use grant::DeviceGrant;
pub use inventory::{
    DeclaredDevices, DeclaredNode, DeviceInventory, Facts, InventoryDevice, InventoryKind, Source, parse_generic,
};
pub use loader_cache::{LoaderCache, LoaderLibrary};
pub use measure::{MEASURE_INTERVAL, MeasuredDevice};
pub use nvidia::{DriverFiles, driver_files};
pub use pattern::{MatchedDevices, NoMatchingDevice};

/// The result of this crate's functions.
pub type Result<T, E = DeviceError> = std::result::Result<T, E>;
