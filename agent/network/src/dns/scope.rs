//! What a resolver needs to know about its container.

use std::fs::File;
use std::sync::Arc;

use crate::model::DnsConfig;

/// The container that a server belongs to, and the servers to which it forwards queries.
#[derive(Debug, Clone)]
pub(crate) struct ResolverScope {
    pub(crate) container: String,
    pub(crate) dns: DnsConfig,
    /// Whether one of the container's networks has access to other machines; otherwise no queries are forwarded to the
    /// host's name servers.
    pub(crate) outside: bool,
    pub(crate) namespace: Arc<File>,
}
