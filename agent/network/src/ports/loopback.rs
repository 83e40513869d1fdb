//! Leads ports of the rootless namespace's loopback address to the same ports of the host's.
//!
//! The proxy of routes runs in that namespace, and reaches the dashboard and containers with the host's network in this
//! way. The firewall keeps other containers from that address.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use hoist_proto::spec::Protocol;

use super::relay::PortRelay;
use crate::namespaces::NetworkNamespaces;

#[derive(Debug, Default)]
pub(crate) struct LoopbackRelays(BTreeMap<u16, PortRelay>);

impl LoopbackRelays {
    /// Must be called in the rootless namespace. A port that cannot be opened is tried again by the next call.
    pub(crate) fn set(&mut self, ports: &BTreeSet<u16>) {
        self.0.retain(|port, _| ports.contains(port));

        for &port in ports {
            let Entry::Vacant(entry) = self.0.entry(port) else { continue };
            match open(port) {
                Ok(relay) => _ = entry.insert(relay),
                Err(error) => tracing::error!(%error, port, "cannot relay a route's requests to the host's port"),
            }
        }
    }
}

fn open(port: u16) -> io::Result<PortRelay> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;

    // The relay connects from the runtime's threads, which are in the host's namespace.
    PortRelay::start(listener.into(), Protocol::Tcp, address, NetworkNamespaces::default())
}
