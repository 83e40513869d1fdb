//! Blocks packets from some machines with a single nftables table, which is always replaced as a whole.

use std::{io, net::IpAddr};

use crate::firewall::block_sources;

/// Drops packets from these addresses before any other processing, including forwarded packets and existing
/// connections.
pub(super) fn replace(sources: &[IpAddr]) -> io::Result<()> {
    block_sources(sources).map_err(io::Error::from)
}
