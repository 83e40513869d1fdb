//! Errors of certificates, tokens and connections.

use std::path::PathBuf;

/// Why a certificate, a token or a connection could not be used.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The input is not a valid certificate, key or certificate request.
    #[error("malformed {what}: {reason}")]
    Malformed { what: &'static str, reason: String },
    /// A certificate, key or request could not be created or signed.
    #[error("cannot create a {what}")]
    Make {
        what: &'static str,
        #[source]
        source: rcgen::Error,
    },
    /// TLS does not accept the certificates.
    #[error("cannot use the node's certificates")]
    Tls(#[from] rustls::Error),
    /// The text is not a join token.
    #[error("invalid join token")]
    Token,
    /// The text is not an unlock key.
    #[error("invalid unlock key: expected SWMKEY-1- and 43 characters")]
    UnlockKey,
    /// The port is not available.
    #[error("cannot listen on {address}: {source}")]
    Listen { address: String, source: std::io::Error },
    /// A file of the node's credentials cannot be used.
    #[error("{}: {reason}", path.display())]
    Credentials { path: PathBuf, reason: String },
    #[error(transparent)]
    File(#[from] std::io::Error),
}

impl LinkError {
    pub(crate) fn malformed(what: &'static str, reason: impl std::fmt::Display) -> Self {
        Self::Malformed { what, reason: reason.to_string() }
    }
}
