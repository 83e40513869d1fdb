//! Snapshots of the directories that are sent with jobs: what a client uploads, and how nodes store it.
//!
//! 1. The client gets the [`Stamp`] of each file in the last snapshot of its directory.
//! 2. It uploads the stamps that it no longer has, and the files with other stamps ([`Upload`]).
//! 3. The manager turns the upload into a layer on top of the last snapshot's ([`receive`]).
//! 4. A node reads the layers, and writes a copy for each task ([`Snapshot::extract`]).
//!
//! The crate knows layers only as directories with two files, and nothing of images, jobs and connections.

#![forbid(unsafe_code)]

mod entry;
mod error;
mod receive;
mod snapshot;
mod stamp;
#[cfg(test)]
mod tests;
mod upload;

pub use error::CodeError;
pub use receive::{NewLayer, ReceivedChange, receive};
pub use snapshot::{Snapshot, SnapshotSummary};
pub use stamp::{Stamp, source_key};
pub use upload::Upload;

/// The name of the file or directory in a tar archive that is copied out of a job.
pub const RESULTS_ENTRY: &str = "results";
/// The name of a last entry in such an archive, whose content says why the archive is incomplete.
pub const RESULTS_ERROR_ENTRY: &str = "error";
/// The header with the name of the snapshot whose stamps are in a response.
pub const BASE_HEADER: &str = "hoist-code-base";
/// The header with the caller's `send_size` in bytes.
pub const MAX_BYTES_HEADER: &str = "hoist-send-size";
