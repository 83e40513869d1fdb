//! The rules in a sandbox that redirect port 53 of the name server's address to our sockets.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use super::expression::{MetaKey, PayloadBase, R0};
use super::objects;
use super::wire::{self, IPV4, NftTransaction};
use crate::files::RESOLVER_ADDRESS;
use crate::netlink::NetlinkSocket;

const RESOLVER_TABLE: &str = "hoist-resolver";
const RESOLVER_CHAIN: &str = "output";
const DNS_PORT: u16 = 53;
const OUTPUT_HOOK: u32 = 3;
/// The loopback interface is always the first in a namespace.
const LOOPBACK_INDEX: u32 = 1;

/// Whether the kernel does not allow us to rewrite packets.
static PACKET_REWRITE_DENIED: AtomicBool = AtomicBool::new(false);

/// The rules of one namespace.
#[derive(Debug)]
pub(crate) struct ResolverPort(NetlinkSocket);

impl ResolverPort {
    /// Opens the rules in the calling thread's namespace.
    pub(crate) fn open() -> io::Result<Self> {
        wire::open().map(Self)
    }

    /// Redirects port 53 of the resolver's address to `port`. If the namespace is not `fresh`, earlier rules may have
    /// to be removed. This costs several milliseconds, as the kernel waits for all CPUs when the socket is closed.
    ///
    /// Some kernels allow only root to rewrite packets. For ordinary users, connections are translated instead.
    pub(crate) fn redirect_to(&mut self, port: u16, fresh: bool) -> io::Result<()> {
        if !PACKET_REWRITE_DENIED.load(Ordering::Relaxed) {
            match self.rewrite(port, fresh) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    PACKET_REWRITE_DENIED.store(true, Ordering::Relaxed)
                }
                done => return done,
            }
        }
        self.translate(port, fresh)
    }

    fn translate(&mut self, port: u16, fresh: bool) -> io::Result<()> {
        const PRIORITY_BEFORE_FILTER: i32 = -100;
        let mut t = NftTransaction::new(IPV4);
        put_table(&mut t, fresh);
        objects::put_chain(&mut t, RESOLVER_TABLE, RESOLVER_CHAIN, Some(("nat", OUTPUT_HOOK, PRIORITY_BEFORE_FILTER)));
        let IpAddr::V4(address) = RESOLVER_ADDRESS else { unreachable!("the resolver's address is IPv4") };
        for protocol in [libc::IPPROTO_UDP, libc::IPPROTO_TCP] {
            objects::put_rule(&mut t, RESOLVER_TABLE, RESOLVER_CHAIN, |r| {
                r.payload(PayloadBase::Network, 16, 4, R0).is(R0, &address.octets());
                r.load(MetaKey::Protocol, R0).is(R0, &[protocol as u8]);
                r.payload(PayloadBase::Transport, 2, 2, R0).is(R0, &DNS_PORT.to_be_bytes());
                r.set(R0, &address.octets()).set(R0 + 1, &port.to_be_bytes());
                r.redirect(libc::NFPROTO_IPV4 as u8, R0, R0 + 1);
            });
        }
        t.commit(&mut self.0).map_err(io::Error::from)
    }

    /// Rewrites ports packet by packet, without connection tracking. Packets to the server and its responses both leave
    /// by the loopback interface, so a single hook sees all of them.
    fn rewrite(&mut self, port: u16, fresh: bool) -> io::Result<()> {
        const SOURCE_PORT_OFFSET: u32 = 0;
        const DESTINATION_PORT_OFFSET: u32 = 2;
        let mut t = NftTransaction::new(IPV4);
        put_table(&mut t, fresh);
        objects::put_chain(&mut t, RESOLVER_TABLE, RESOLVER_CHAIN, Some(("filter", OUTPUT_HOOK, 0)));
        let (IpAddr::V4(address), port) = (RESOLVER_ADDRESS, port.to_be_bytes()) else {
            unreachable!("the resolver's address is IPv4")
        };
        let domain = DNS_PORT.to_be_bytes();
        // The checksum is at offset 16 in a TCP header, and at offset 6 in a UDP header.
        for (protocol, checksum) in [(libc::IPPROTO_UDP, 6), (libc::IPPROTO_TCP, 16)] {
            for (address_at, port_at, from, to) in
                [(16, DESTINATION_PORT_OFFSET, domain, port), (12, SOURCE_PORT_OFFSET, port, domain)]
            {
                objects::put_rule(&mut t, RESOLVER_TABLE, RESOLVER_CHAIN, |r| {
                    r.load(MetaKey::OutInterface, R0).is(R0, &LOOPBACK_INDEX.to_ne_bytes());
                    r.payload(PayloadBase::Network, address_at, 4, R0).is(R0, &address.octets());
                    r.load(MetaKey::Protocol, R0).is(R0, &[protocol as u8]);
                    r.payload(PayloadBase::Transport, port_at, 2, R0).is(R0, &from);
                    r.set(R0, &to).rewrite(R0, port_at, 2, checksum);
                });
            }
        }
        // If no server is running, the kernel's error message quotes the rewritten datagram. Restore the port that the
        // client knows, so that its socket receives the error immediately instead of a timeout.
        objects::put_rule(&mut t, RESOLVER_TABLE, RESOLVER_CHAIN, |r| {
            const ICMP_UNREACHABLE: u8 = 3;
            /// The offset of the quoted packet.
            const QUOTED_PACKET_OFFSET: u32 = 8;
            r.load(MetaKey::OutInterface, R0).is(R0, &LOOPBACK_INDEX.to_ne_bytes());
            r.load(MetaKey::Protocol, R0).is(R0, &[libc::IPPROTO_ICMP as u8]);
            r.payload(PayloadBase::Transport, 0, 1, R0).is(R0, &[ICMP_UNREACHABLE]);
            r.payload(PayloadBase::Transport, QUOTED_PACKET_OFFSET + 9, 1, R0).is(R0, &[libc::IPPROTO_UDP as u8]);
            r.payload(PayloadBase::Transport, QUOTED_PACKET_OFFSET + 16, 4, R0).is(R0, &address.octets());
            r.payload(PayloadBase::Transport, QUOTED_PACKET_OFFSET + 20 + DESTINATION_PORT_OFFSET, 2, R0).is(R0, &port);
            r.set(R0, &domain).rewrite(R0, QUOTED_PACKET_OFFSET + 20 + DESTINATION_PORT_OFFSET, 2, 2);
        });
        t.commit(&mut self.0).map_err(io::Error::from)
    }
}

/// Adds an empty table.
fn put_table(t: &mut NftTransaction, fresh: bool) {
    objects::put_table(t, RESOLVER_TABLE);
    if !fresh {
        objects::drop_table(t, RESOLVER_TABLE);
        objects::put_table(t, RESOLVER_TABLE);
    }
}
