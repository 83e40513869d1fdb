//! Controls cluster membership: join tokens, certificates, and the root CA that they depend on.
//!
//! The root's key is in the replicated log, so that every leader can issue certificates. [`pki`] reads the records,
//! [`service`] answers the nodes' requests, and [`rotate`] moves the nodes from one root to the next.

mod pki;
pub(crate) mod rotate;
mod service;

pub use crate::peers::host;
pub use pki::{PkiError, initialize, rotate_tokens};
pub(crate) use pki::{bundle, issue, signing_key, token};
pub(crate) use service::MembershipService;
