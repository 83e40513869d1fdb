//! Why a snapshot cannot be sent, stored or read.

use std::{io, path::PathBuf};

/// Why a snapshot cannot be sent, stored or read.
#[derive(Debug, thiserror::Error)]
pub enum CodeError {
    #[error("{} changes while it is read; wait until it is complete, or list it in .hoistignore", .0.display())]
    KeepsChanging(PathBuf),
    #[error("the files are larger than the limit of {0} bytes; an admin can raise send_size in hoist queue rules")]
    TooLarge(u64),
    #[error("there are too many files; list some in .hoistignore, or put them on a mount")]
    TooManyFiles,
    #[error("invalid file name {path:?}: {why}")]
    InvalidPath { path: String, why: &'static str },
    #[error("the list of files is damaged, or comes from a later release: {0}")]
    Malformed(&'static str),
    #[error("the data ends early")]
    Truncated,
    #[error("cannot send the files")]
    Send(#[source] io::Error),
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for CodeError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Truncated } else { Self::Io(error) }
    }
}
