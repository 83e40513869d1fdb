//! The errors of image operations. A pull fails at the registry and in the store alike, so both have one type.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hoist_oci::{Digest, DigestError, ManifestError};

use crate::reference::ReferenceError;

/// An image operation that failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text is not a valid reference.
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    /// The text is not a valid digest.
    #[error(transparent)]
    Digest(#[from] DigestError),
    /// No local image has this name or ID.
    #[error("no such image: {0}")]
    NotFound(String),
    /// A web server has no file at this URL.
    #[error("{0}: the server answered 404 Not Found")]
    UrlNotFound(String),
    /// Several images have IDs with this prefix.
    #[error("image id prefix {0:?} is ambiguous: it matches {1} images")]
    Ambiguous(String, usize),
    /// The registry does not have this image, or hides it from this user.
    #[error("image not found: {reference}: {}", not_at(registry, *logged_in))]
    NotAtRegistry {
        /// The requested image.
        reference: String,
        registry: String,
        /// Whether credentials were sent.
        logged_in: bool,
    },
    /// None of an index's images is for the requested platform.
    #[error("{reference} has no image for {platform}; it offers {}", if offered.is_empty() { "none".to_owned() } else { offered.join(", ") })]
    NoPlatform {
        /// The requested image.
        reference: String,
        /// The requested platform.
        platform: String,
        /// The available platforms.
        offered: Vec<String>,
    },
    /// The registry refused the credentials, or requires some.
    #[error("authentication with {registry} failed: {message}")]
    Unauthorized {
        registry: String,
        /// The registry's message.
        message: String,
    },
    /// The credentials are valid, but do not grant access to the resource.
    #[error("access to {resource} denied by {registry}: {message}")]
    Denied {
        registry: String,
        /// The image, repository or blob to which access was denied.
        resource: String,
        /// The registry's message.
        message: String,
    },
    /// No connection could be made, or TLS failed.
    #[error("cannot reach registry {registry}: {reason}")]
    Unreachable {
        registry: String,
        /// The cause, in one line.
        reason: String,
    },
    /// A registry that was reached interrupted a request, or stopped responding.
    #[error("the request to registry {registry} failed: {reason}")]
    Interrupted {
        registry: String,
        /// The cause, in one line.
        reason: String,
        /// Whether the request was given up because no data arrived for too long.
        silent: bool,
    },
    /// The registry responded with an error status.
    #[error("registry {registry} answered {status} to {what}: {message}{}", later(*retry_after))]
    Registry {
        registry: String,
        /// The HTTP status.
        status: u16,
        /// The request that failed.
        what: String,
        /// The registry's message.
        message: String,
        /// How long the registry asked the client to wait before the next request.
        retry_after: Option<Duration>,
    },
    /// The registry's response is invalid.
    #[error("unexpected response from registry {registry}: {message}")]
    Protocol {
        registry: String,
        /// The problem with the response.
        message: String,
    },
    /// The transfer ended too early in every attempt.
    #[error("blob {digest} is truncated: got {got} of {expected} bytes in {attempts} attempts")]
    Truncated {
        digest: Digest,
        /// Bytes that were received.
        got: u64,
        /// Bytes that were expected.
        expected: u64,
        attempts: u32,
    },
    /// The content does not match the digest.
    #[error("{what} is corrupt: expected digest {expected}, got {actual}")]
    Corrupt {
        /// The affected blob or layer.
        what: String,
        expected: Digest,
        actual: Digest,
    },
    /// The size does not match the descriptor.
    #[error("{what} is corrupt: expected {expected} bytes, got {actual}")]
    Size {
        /// The affected blob.
        what: String,
        /// The size in the descriptor, in bytes.
        expected: u64,
        /// The real size, in bytes.
        actual: u64,
    },
    /// The manifest is invalid or not supported.
    #[error("manifest of {what} cannot be used")]
    Manifest {
        /// The image or file that the manifest belongs to.
        what: String,
        #[source]
        source: ManifestError,
    },
    /// A configuration or another document cannot be parsed.
    #[error("{what} is malformed")]
    Malformed {
        /// The affected document.
        what: String,
        #[source]
        source: serde_json::Error,
    },
    /// Other invalid input or data, such as an image that contradicts itself or is not a container image.
    #[error("{what}: {message}")]
    Invalid {
        /// The affected image, file or address.
        what: String,
        message: String,
    },
    /// A layer's archive cannot be read, or would write outside of its directory.
    #[error("layer {layer} cannot be unpacked")]
    Unpack {
        /// The layer's short digest.
        layer: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// An archive cannot be read.
    #[error("{what} cannot be read")]
    Archive {
        /// The affected archive.
        what: String,
        #[source]
        source: io::Error,
    },
    /// The disk is full, or a quota is exhausted.
    #[error("no space left on the disk that holds {}", path.display())]
    DiskFull {
        /// The file or directory that was being written.
        path: PathBuf,
    },
    /// A file could not be read or written.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// A size limit was requested for a container's files, but the file system has no project quotas.
    #[error(
        "storage option size: the file system of {} does not have project quotas enabled; it must be ext4 or xfs, mounted with \
         prjquota", path.display()
    )]
    NoQuota {
        /// The container's directory.
        path: PathBuf,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },
    /// The registry has no search, which the distribution protocol does not define.
    #[error("registry {registry} does not support searching: only the tags of a given repository can be listed")]
    NoSearch {
        /// The address of the registry.
        registry: String,
    },
    /// The image is still in use.
    #[error("conflict: {0}")]
    InUse(String),
    /// No snapshot has this ID.
    #[error("no such snapshot: {0}")]
    NoSnapshot(String),
    /// The snapshot already exists.
    #[error("snapshot {0} already exists")]
    SnapshotExists(String),
    /// An instruction of `--change` cannot be applied.
    #[error("cannot apply change {instruction:?}: {message}")]
    Change {
        instruction: String,
        /// Why the instruction cannot be applied.
        message: String,
    },
    /// A credential helper failed.
    #[error("credential helper {helper} failed: {message}")]
    CredentialHelper {
        /// The helper's name.
        helper: String,
        /// The helper's message.
        message: String,
    },
}

impl Error {
    /// Returns the error for a failed file operation; a full disk has its own variant.
    pub fn io(action: &'static str, path: impl AsRef<Path>, source: io::Error) -> Error {
        let path = path.as_ref().to_owned();
        let source = bare(source);
        if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            return Error::DiskFull { path };
        }
        Error::Io { action, path, source }
    }

    pub fn invalid(what: impl Into<String>, message: impl Into<String>) -> Error {
        Error::Invalid { what: what.into(), message: message.into() }
    }

    /// Returns whether the connection to a registry has failed, so that another machine may have more success.
    pub fn is_connection_failure(&self) -> bool {
        matches!(self, Error::Unreachable { .. } | Error::Interrupted { .. } | Error::Truncated { .. })
    }

    /// Returns whether a registry is down, hangs or limits requests, which says nothing about the image.
    pub fn is_registry_unavailable(&self) -> bool {
        self.is_connection_failure() || matches!(self, Error::Registry { status: 408 | 429 | 500..=599, .. })
    }

    /// Returns whether a disk was full.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Error::DiskFull { .. })
    }
}

/// Returns the two possible reasons why an image was not found; registries do not say which one it is.
fn not_at(registry: &str, logged_in: bool) -> String {
    let or = if logged_in { "your credentials do not grant access" } else { "it requires a login" };
    format!("{registry} has no such repository or tag, or {or}")
}

fn later(retry_after: Option<Duration>) -> String {
    retry_after.map(|wait| format!("; try again in {} s", wait.as_secs())).unwrap_or_default()
}

/// Removes the prefix of a wrapper that repeats the path (`failed to … `path`: message`), so that it appears only once.
fn bare(error: io::Error) -> io::Error {
    let wrapped = error.get_ref().map(ToString::to_string).filter(|text| text.starts_with("failed to "));
    match wrapped.as_deref().and_then(|text| text.rsplit_once("`: ")) {
        Some((_, words)) => io::Error::new(error.kind(), words.to_owned()),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn io_error_mentions_the_path_once() {
        let error = Error::io("open", "/no/such/file", fs_err::File::open("/no/such/file").unwrap_err());
        let source = std::error::Error::source(&error).unwrap().to_string();
        assert_eq!(
            (error.to_string().as_str(), source.as_str()),
            ("cannot open /no/such/file", "No such file or directory (os error 2)")
        );
        let full = Error::io("write", "/x", io::ErrorKind::StorageFull.into());
        assert_eq!(full.to_string(), "no space left on the disk that holds /x");
    }
}
