//! Saves processes to a directory and restores them from it, using the program `criu`.
//!
//! CRIU examines the processes of a container from outside ([`dump`]) and restores them (`restore`, which a supervisor
//! calls instead of launching a command). Resources that the container does not own are declared external: the network
//! namespace, the mounts whose source is on the host, and the pipes to the supervisor. A manifest beside CRIU's own
//! files lists them. Files of the container's writable layer are not saved: they stay where they are.
//!
//! - `criu`: finding the program, running it, and reading from its log why it failed.
//! - `externals`: which mounts are declared external.
//! - `manifest`: the list beside CRIU's images.
//! - `cuda`: processes with a context on an NVIDIA GPU.

mod criu;
mod cuda;
mod dump;
mod externals;
mod manifest;
mod restore;

use std::io;
use std::path::PathBuf;

pub use criu::Criu;
pub use dump::{DumpOptions, dump};
pub use manifest::is_checkpoint;
pub(crate) use restore::{RestoreOptions, restore};

/// Why processes could not be saved or restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// `criu` is not installed.
    #[error("checkpoints need the program criu, which is not on the PATH: install it (Debian, Ubuntu, Fedora: criu)")]
    Missing,
    /// `criu` does not work with this kernel.
    #[error("criu does not work with this kernel: {0}; try a newer criu (see `criu check`)")]
    Unfit(String),
    /// The container uses a feature that CRIU, or Hoist's integration with it, does not support.
    #[error("{0}")]
    Unsupported(String),
    /// `criu` failed.
    #[error("criu {verb}: {reason} (complete log: {})", log.display())]
    Failed {
        /// `dump` or `restore`.
        verb: &'static str,
        /// The line of CRIU's log that contains the reason.
        reason: String,
        /// The path of CRIU's log.
        log: PathBuf,
    },
    /// A file operation or another step outside CRIU failed.
    #[error("{what}")]
    Io {
        /// The attempted operation and its object.
        what: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

fn io_error(what: impl Into<String>) -> impl FnOnce(io::Error) -> CheckpointError {
    let what = what.into();
    move |source| CheckpointError::Io { what, source }
}
