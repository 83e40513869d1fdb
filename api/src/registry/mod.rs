//! The cluster's own registry, under `/v2/` (OCI distribution). Tags are in the store, and blobs on the nodes.
//!
//! - `protocol` answers clients, with `manifests` and `uploads`; `path` reads their requests, and `error` is what they
//!   understand. `commands` is `hoist registry`.
//! - `shelf` has a node's blobs, and the pins that keep a push's from being collected. `node` offers it to managers,
//!   and `file_body` sends a blob.
//! - `copies` brings a manifest's blobs to several nodes before it is acknowledged. The leader's `keeper` restores them
//!   later, and collects what nothing refers to.

pub(crate) mod commands;
mod copies;
mod error;
mod file_body;
mod keeper;
mod manifests;
pub(crate) mod node;
mod path;
pub(crate) mod protocol;
mod shelf;
mod uploads;

pub(crate) use self::error::RegistryError;
pub use self::{keeper::keep_blobs, shelf::BlobShelf};

pub(crate) fn is_registry_path(path: &str) -> bool {
    path.starts_with("/v2/")
}
