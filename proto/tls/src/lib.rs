//! Secure connections between nodes: certificates, join tokens, and mutual TLS.
//!
//! - [`Identity`] is what a certificate says about a node: its id, its cluster, its role.
//! - [`Authority`] is a root certificate with its key: it issues certificates, and vouches for its successor.
//! - [`JoinToken`] and [`UnlockKey`] are texts that users copy from one machine to another.
//! - [`Credentials`] are a node's own key and certificate on disk; [`Link`] makes connections with them, and accepts
//!   new ones while it runs.
//! - [`Listener`] is a node's only port: it identifies the caller before it reads any request.
//! - [`grpc`] starts servers and channels on a [`Connection`]; [`pipe`] connects the two within one process.
//!
//! It does not decide who may join or what a role may do: the manager does.
#![forbid(unsafe_code)]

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
mod tls;
mod token;

pub use authority::{Authority, Trust};
pub use base36::secret;
pub use connection::{Connection, Peer};
pub use credentials::Credentials;
pub use dial::{Link, To};
pub use error::LinkError;
pub use identity::{Identity, Subject};
pub use listener::Listener;
pub use pipe::pipe;
pub use request::NodeKey;
pub use tls::{HANDSHAKE, stranger};
pub use token::{JoinToken, UnlockKey};
