//! Secure connections between nodes: certificates, join tokens, and mutual TLS.
//!
//! - [`NodeIdentity`] is what a certificate says about a node: its id, its cluster, its role.
//! - [`RootAuthority`] is a root certificate with its key: it issues certificates, and cross-signs its successor.
//! - [`JoinToken`] and [`UnlockKey`] are strings that users copy from one machine to another.
//! - [`NodeCredentials`] are a node's own key and certificate on disk; [`NodeLink`] makes connections with them, and accepts
//!   new ones while it runs.
//! - [`NodeListener`] is a node's only port: it identifies the caller before it reads any request.
//! - [`access`] has the tokens of users.
//! - [`site`] has the certificates of routed hosts, which have nothing to do with those of the nodes.
//! - [`grpc`] starts servers and channels on a [`PeerConnection`]; [`pipe`] connects the two within one process.
//!
//! This crate does not decide who may join or what a role may do: the manager does.
#![forbid(unsafe_code)]

pub mod access;
mod authority;
mod base36;
mod connection;
mod credentials;
mod dial;
mod error;
pub mod grpc;
mod identity;
mod listener;
mod lock;
mod pipe;
mod request;
pub mod site;
mod tls;
mod token;
pub mod trusted;

pub use authority::{RootAuthority, TrustedRoot};
pub use base36::secret;
pub use connection::{PeerConnection, PeerInfo};
pub use credentials::NodeCredentials;
pub use dial::{DialTarget, NodeLink};
pub use error::LinkError;
pub use identity::{CertificateSubject, NodeIdentity};
pub use listener::NodeListener;
pub use pipe::pipe;
pub use request::NodeKey;
pub use tls::{HANDSHAKE_TIMEOUT, join_client_config};
pub use token::{JoinToken, UnlockKey};
