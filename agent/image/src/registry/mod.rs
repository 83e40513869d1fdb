//! Registries: the OCI distribution specification's client side, with Docker's authentication.
//!
//! `client` finds the registry and mirrors that serve a repository, `site` sends requests to one of them, and
//! `repository`, `download`, `upload` and `send` contain the operations. Only `retry` decides when a request is
//! repeated. `route` chooses whether a download comes from the registry or, by `exchange`, from another node.

mod answer;
mod auth;
mod catalog;
mod challenge;
mod client;
mod credentials;
mod download;
mod endpoint;
mod exchange;
mod growing_file;
mod mirrors;
mod proxy;
mod ranges;
mod remote;
mod repository;
mod retry;
mod route;
mod scope;
mod send;
mod site;
mod tls;
mod upload;

pub(crate) use answer::{error_text, server_error, verify};
pub(crate) use auth::read_token;
pub use catalog::RegistrySearchResult;
pub(crate) use challenge::parse as parse_challenges;
pub(crate) use client::RegistryPool;
pub use credentials::stored_credentials;
pub(crate) use download::{DownloadProgress, download};
pub(crate) use endpoint::{RegistryEndpoint, with_timeout};
pub use exchange::{ArrivingBlob, BlobDirectory, BlobQuery, BlobSource};
pub(crate) use growing_file::GrowingFile;
pub use remote::{RemoteManifest, RemoteRegistryClient};
pub(crate) use repository::{RawManifest, Repository};
pub(crate) use retry::with_retries;
pub(crate) use upload::UploadOutcome;
