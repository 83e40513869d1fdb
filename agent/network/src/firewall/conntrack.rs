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

/// Identifies a record by the packets that come back, because only those name the destination that is gone.
///
/// Between listing and deleting, a client may reuse its port for a connection to another destination. That connection has
/// the same original tuple, and it can get the same id from the kernel. Without its record, it would never get its answer.
struct RecordKey {
    family: u8,
    reply_tuple: Vec<u8>,
}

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
        let records = self.find(|original, _| udp_destination(original).is_some_and(|port| ports.contains(&port)))?;
        self.delete(&records)
    }

    /// Removes the records of all connections whose replies come from these addresses.
    pub(crate) fn delete_by_reply_source(&mut self, addresses: &[IpAddr]) -> Result<(), NetlinkError> {
        let records = self.find_by_reply_source(addresses)?;
        self.delete(&records)
    }

    fn find_by_reply_source(&mut self, addresses: &[IpAddr]) -> Result<Vec<RecordKey>, NetlinkError> {
        self.find(|_, reply| source(reply).is_some_and(|address| addresses.contains(&address)))
    }

    /// Lists the records whose original and reply tuples match.
    fn find(&mut self, matches: impl Fn(&[u8], &[u8]) -> bool) -> Result<Vec<RecordKey>, NetlinkError> {
        let mut found = Vec::new();

        self.0.dump_once(
            CONNTRACK_SUBSYSTEM | IPCTNL_MSG_CT_GET,
            libc::NLM_F_DUMP,
            |out| out.extend_from_slice(&header(libc::AF_UNSPEC as u8)),
            |_, answer| {
                let Some((&family, rest)) = answer.first().zip(answer.get(4..)) else { return };
                let tuple = |wanted: u16| attributes(rest).find(|(kind, _)| *kind == wanted).map(|(_, tuple)| tuple);
                if let Some((original, reply)) = tuple(TUPLE_ORIGINAL).zip(tuple(TUPLE_REPLY))
                    && matches(original, reply)
                {
                    found.push(RecordKey { family, reply_tuple: reply.to_vec() });
                }
            },
        )?;
        Ok(found)
    }

    fn delete(&mut self, records: &[RecordKey]) -> Result<(), NetlinkError> {
        for record in records {
            let mut batch = NetlinkBatch::default();
            batch.push(CONNTRACK_SUBSYSTEM | IPCTNL_MSG_CT_DELETE, 0, |out| {
                out.extend_from_slice(&header(record.family));
                AttributeWriter(out).nest(TUPLE_REPLY, |a| a.0.extend_from_slice(&record.reply_tuple));
            });

            match self.0.send(batch) {
                // The record has expired or been replaced in the meantime.
                Err((_, refusal)) if refusal.errno == nix::errno::Errno::ENOENT => {}
                Err((_, refusal)) => return Err(refusal),
                Ok(()) => {}
            }
        }
        Ok(())
    }
}

fn header(family: u8) -> [u8; 4] {
    [family, libc::NFNETLINK_V0 as u8, 0, 0]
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

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, UdpSocket};

    use super::*;
    use crate::firewall::{VipBackends, VipBalancer};
    use crate::netlink::Rtnl;
    use crate::netns;

    const SERVICE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 200));
    const LOST: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
    const HEALTHY: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 3));

    fn send_to_service(client: &UdpSocket, backend: IpAddr) -> io::Result<()> {
        VipBalancer::open()?.set(&[VipBackends { address: SERVICE, backends: vec![backend] }])?;
        client.send_to(b"?", (SERVICE, 80))?;
        Ok(())
    }

    #[test]
    #[ignore = "needs root; tests/run runs it"]
    fn a_connection_that_reuses_the_port_of_a_listed_one_is_kept() {
        netns::create(|| {
            let mut batch = NetlinkBatch::default();
            batch.set_up("lo");
            Rtnl::open()?.send(batch).unwrap();
            let mut connections = Conntrack::open()?;
            let client = UdpSocket::bind("127.0.0.1:0")?;

            send_to_service(&client, LOST)?;
            let listed = connections.find_by_reply_source(&[LOST])?;
            assert_eq!(listed.len(), 1);

            // The first connection ends, and the client begins another from the same port.
            connections.delete(&listed)?;
            assert_eq!(connections.find_by_reply_source(&[LOST])?.len(), 0);
            send_to_service(&client, HEALTHY)?;

            connections.delete(&listed)?;
            assert_eq!(connections.find_by_reply_source(&[HEALTHY])?.len(), 1);
            Ok(())
        })
        .unwrap();
    }
}
