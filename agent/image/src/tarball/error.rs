//! The errors of reading a tar archive.

use std::io;

/// Why an archive cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum TarError {
    /// The stream failed, or ended in the middle of an entry.
    #[error("cannot read the archive")]
    Io(#[source] io::Error),
    /// The stream is not a tar archive, or is damaged.
    #[error("not a tar archive, or a damaged one: wrong header checksum")]
    Checksum,
    /// A field has an invalid value.
    #[error("invalid tar header: {0}")]
    Header(&'static str),
    /// A name or extended header is too large.
    #[error("tar header of {0} bytes is too large")]
    TooLarge(u64),
    /// The map of a sparse file is inconsistent.
    #[error("invalid sparse file map")]
    Sparse,
    /// An entry type that has no meaning in a file tree.
    #[error("unsupported tar entry type {0:?}")]
    Kind(char),
}
