//! Volumes: named directories that outlive containers.
//!
//! This crate contains the records of volumes (`<data_root>/volumes/<name>/volume.json`), their directories (`_data`),
//! the containers that use them, and the `local` driver's mounts (`type`, `o`, `device`), which exist as long as a
//! container uses the volume. It knows nothing about containers except their ids.
//!
//! It also keeps this node's claims (`<data_root>/claims`), which say what services have written to volumes and to paths of
//! the host, and the trash (`<data_root>/volumes/.deleted`).
//!
//! The entry point is [`VolumeStore`]. [`copy_tree`] and [`verify_tree`] copy the files of a volume
//! once; [`TreeSender`] and [`receive_tree`] keep a copy up to date while they change.
#![forbid(unsafe_code)]

mod copy;
mod error;
mod first_copy;
mod host_path;
mod host_restore;
mod ledger;
mod local;
mod model;
mod volumes;

pub use copy::{
    CopiedFiles, CopyError, CopyProgress, Lookalikes, SyncPoint, TreeContent, TreeManifest, TreeSender, TreeSummary,
    clone_tree, copy_file, copy_tree, dig_holes, measure, receive_tree, survey, verify_tree,
};
pub use error::Error;
pub use first_copy::InitialVolumeCopy;
pub use model::{PruneOptions, PruneReport, Volume};
pub use volumes::{
    Absence, DirectoryPermissions, FetchProgress, PendingClaim, ReservedSpace, StagingDirectory, VolumeStore, subpath,
};

/// The label of a copied volume, with the [`TreeSummary::fingerprint`] that its source had.
pub const COPY_FINGERPRINT_LABEL: &str = "hoist.copy.fingerprint";
