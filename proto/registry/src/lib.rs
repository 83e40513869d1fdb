//! hoist-registry: image names in Docker's grammar, and the client side of the OCI distribution specification, with
//! Docker's authentication.
//!
//! The image store uses it to pull and push, and the command line uses [`RemoteRegistryClient`] for manifests and
//! published projects. It builds without the daemon, and for other systems than Linux.
//!
//! `client` finds the registry and mirrors that serve a repository, `site` sends requests to one of them, and
//! `repository`, `download`, `upload` and `send` contain the operations. Only `retry` decides when a request is
//! repeated. `route` chooses whether a download comes from the registry or, by `exchange`, from another node. Downloads
//! end in a [`BlobStore`].
#![forbid(unsafe_code)]

mod answer;
mod auth;
mod blobs;
mod catalog;
mod challenge;
mod client;
mod credentials;
mod download;
mod endpoint;
mod error;
mod exchange;
mod growing_file;
mod mirrors;
mod options;
mod pins;
mod progress;
mod proxy;
mod ranges;
mod reference;
mod remote;
mod repository;
mod retry;
mod route;
mod scope;
mod send;
mod site;
mod tls;
mod upload;

pub use answer::{error_text, server_error, verify};
pub use auth::read_token;
pub use blobs::{BlobStore, BlobWriter, MAX_DOCUMENT_BYTES, PartialBlob};
pub use catalog::RegistrySearchResult;
pub use challenge::parse as parse_challenges;
pub use client::RegistryPool;
pub use credentials::stored_credentials;
pub use download::{DownloadProgress, download};
pub use endpoint::{RegistryEndpoint, with_timeout};
pub use error::Error;
pub use exchange::{ArrivingBlob, BlobDirectory, BlobQuery, BlobSource};
pub use growing_file::GrowingFile;
pub use options::{ImagePeer, RegistryOptions, RegistryProxies, RetryPolicy};
pub use pins::{DigestPin, DigestPins};
pub use progress::{LayerPhase, PullEvent, TransferProgress, silent};
pub use reference::{DEFAULT_TAG, Reference, ReferenceError};
pub use remote::{RemoteManifest, RemoteRegistryClient};
pub use repository::{RawManifest, Repository};
pub use retry::with_retries;
pub use upload::UploadOutcome;
