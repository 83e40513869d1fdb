//! Volumes: named directories that outlive containers.
//!
//! This crate contains the records of volumes (`<data_root>/volumes/<name>/volume.json`), their directories (`_data`),
//! the containers that use them, and the `local` driver's mounts (`type`, `o`, `device`), which exist as long as a
//! container uses the volume. It knows nothing about containers except their ids, and it does not copy files.
//!
//! The only entry point is [`VolumeStore`].
#![forbid(unsafe_code)]

mod error;
mod first_copy;
mod local;
mod model;
mod volumes;

pub use error::Error;
pub use first_copy::InitialVolumeCopy;
pub use model::{PruneOptions, PruneReport, Volume};
pub use volumes::{VolumeStore, subpath};
