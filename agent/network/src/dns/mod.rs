//! Name service. Each container has its own name server, which knows the names on the container's networks and forwards
//! all other queries.
//!
//! The sockets are in the container's namespace ([`socket`]), but the daemon handles the queries. While the daemon is
//! stopped, upgraded or killed, another process does this ([`keep`]).

mod answer;
mod directory;
mod forward;
mod keep;
mod pending;
mod saved_services;
mod scope;
mod server;
pub(crate) mod socket;

pub(crate) use directory::{DnsDirectory, NameChange};
pub(crate) use forward::upstream_servers;
pub use keep::{DnsServerSet, DnsSnapshot};
pub(crate) use saved_services::SavedServices;
pub(crate) use scope::ResolverScope;
pub(crate) use server::DnsServer;
pub(crate) use socket::ResolverSockets;
