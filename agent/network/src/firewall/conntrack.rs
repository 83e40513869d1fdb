//! Removes the kernel's records of connections whose destination is gone.
//!
//! The kernel decides only once per connection where its packets go. Datagrams between the same two ports are one
//! connection as long as they continue. So a client that keeps sending while a container is replaced would always be
//! sent to the old destination. Therefore the records for a UDP port are removed when the port is published or
//! withdrawn.

use std::io;
use std::net::IpAddr;

use crate::netlink::{
    AttributeWriter, NetlinkBatch, NetlinkError, NetlinkFamily, NetlinkSocket, attributes, read_address,
};

const CONNTRACK_SUBSYSTEM: u16 = (libc::NFNL_SUBSYS_CTNETLINK as u16) << 8;
const IPCTNL_MSG_CT_GET: u16 = 1;
const IPCTNL_MSG_CT_DELETE: u16 = 2;

const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const TUPLE_ADDRESSES: u16 = 1;
const SOURCE_V4: u16 = 1;
const SOURCE_V6: u16 = 3;
const TUPLE_PROTOCOL: u16 = 2;
const PROTOCOL_NUMBER: u16 = 1;
const DESTINATION_PORT: u16 = 3;

/// The connection tracking of one network namespace.
#[derive(Debug)]
pub(crate) struct Conntrack(NetlinkSocket);

impl Conntrack {
    /// Opens connection tracking in the calling thread's network namespace.
    pub(crate) fn open() -> io::Result<Self> {
        NetlinkSocket::open(NetlinkFamily::Netfilter).map(Self)
    }

    /// Removes the records of all UDP connections to these ports.
    pub(crate) fn delete_udp_entries(&mut self, ports: &[u16]) -> Result<(), NetlinkError> {
        self.forget(|original, _| udp_destination(original).is_some_and(|port| ports.contains(&port)))
    }

    /// Removes the records of all connections whose replies come from these addresses.
    pub(crate) fn delete_by_reply_source(&mut self, addresses: &[IpAddr]) -> Result<(), NetlinkError> {
        self.forget(|_, reply| source(reply).is_some_and(|address| addresses.contains(&address)))
    }

    /// Removes the records whose original and reply tuples match.
    fn forget(&mut self, matches: impl Fn(&[u8], &[u8]) -> bool) -> Result<(), NetlinkError> {
        let mut found: Vec<(u8, Vec<u8>)> = Vec::new();
        let body = |family: u8| [family, libc::NFNETLINK_V0 as u8, 0, 0];
        self.0.dump_once(
            CONNTRACK_SUBSYSTEM | IPCTNL_MSG_CT_GET,
            libc::NLM_F_DUMP,
            |out| out.extend_from_slice(&body(libc::AF_UNSPEC as u8)),
            |_, answer| {
                let Some((family, rest)) = answer.first().zip(answer.get(4..)) else { return };
                let tuple = |wanted: u16| attributes(rest).find(|(kind, _)| *kind == wanted).map(|(_, tuple)| tuple);
                if let Some((tuple, reply)) = tuple(TUPLE_ORIGINAL).zip(tuple(TUPLE_REPLY))
                    && matches(tuple, reply)
                {
                    found.push((*family, tuple.to_vec()));
                }
            },
        )?;
        for (family, tuple) in found {
            let mut batch = NetlinkBatch::default();
            batch.push(CONNTRACK_SUBSYSTEM | IPCTNL_MSG_CT_DELETE, 0, |out| {
                out.extend_from_slice(&body(family));
                AttributeWriter(out).nest(TUPLE_ORIGINAL, |a| a.0.extend_from_slice(&tuple));
            });
            match self.0.send(batch) {
                // The record has expired in the meantime.
                Err((_, refusal)) if refusal.errno == nix::errno::Errno::ENOENT => {}
                Err((_, refusal)) => return Err(refusal),
                Ok(()) => {}
            }
        }
        Ok(())
    }
}

/// Returns the destination port of a tuple, if it is for UDP.
fn udp_destination(tuple: &[u8]) -> Option<u16> {
    let (_, protocol) = attributes(tuple).find(|(kind, _)| *kind == TUPLE_PROTOCOL)?;
    let value = |wanted: u16| attributes(protocol).find(|(kind, _)| *kind == wanted).map(|(_, value)| value);
    if value(PROTOCOL_NUMBER)?.first() != Some(&(libc::IPPROTO_UDP as u8)) {
        return None;
    }
    value(DESTINATION_PORT)?.first_chunk().map(|port| u16::from_be_bytes(*port))
}

/// Returns the source address of a tuple.
fn source(tuple: &[u8]) -> Option<IpAddr> {
    let (_, addresses) = attributes(tuple).find(|(kind, _)| *kind == TUPLE_ADDRESSES)?;
    read_address(attributes(addresses).find(|(kind, _)| matches!(*kind, SOURCE_V4 | SOURCE_V6))?.1)
}
