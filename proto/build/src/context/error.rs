//! Why a context cannot be sent or received.

use std::path::{Path, PathBuf};

/// Why a context cannot be sent or received.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ContextError {
    #[error("cannot {action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// A file in the context that no build can use.
    #[error("{path} is {what}, which a build context cannot hold; exclude it in .dockerignore")]
    Kind { path: PathBuf, what: &'static str },
    /// The directory was modified while it was read.
    #[error(
        "{path} changed while the context was sent: {how}; retry when it is no longer being written, or exclude it in .dockerignore"
    )]
    Changed { path: PathBuf, how: &'static str },
    /// The connection was closed.
    #[error("the client stopped sending its context too early, at {0}")]
    Cut(String),
    /// The client has sent an inconsistent list of files, which only a broken client does.
    #[error("invalid list of context files: {0}")]
    Manifest(String),
    #[error("the files that were sent do not match the list: {0}")]
    Stream(String),
}

impl ContextError {
    pub fn io(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }
}
