//! nfnetlink: transactions for the nf_tables subsystem.

use std::io;

use crate::netlink::{AttributeWriter, NetlinkBatch, NetlinkError, NetlinkFamily, NetlinkSocket};

/// `NFNL_SUBSYS_NFTABLES`, the high byte of a message's type.
const NFTABLES_SUBSYSTEM: u16 = (libc::NFNL_SUBSYS_NFTABLES as u16) << 8;
/// `NFPROTO_INET`: IPv4 and IPv6 in one table.
pub(super) const INET: u8 = libc::NFPROTO_INET as u8;
pub(super) const BRIDGE: u8 = libc::NFPROTO_BRIDGE as u8;
pub(super) const IPV4: u8 = libc::NFPROTO_IPV4 as u8;
pub(super) const IPV6: u8 = libc::NFPROTO_IPV6 as u8;

pub(super) const CREATE_FLAGS: i32 = libc::NLM_F_CREATE;
pub(super) const APPEND_FLAGS: i32 = libc::NLM_F_CREATE | libc::NLM_F_APPEND;

/// Changes of one family that take effect together or not at all.
pub(crate) struct NftTransaction {
    family: u8,
    batch: NetlinkBatch,
    count: usize,
}

impl NftTransaction {
    pub(super) fn new(family: u8) -> Self {
        let mut batch = NetlinkBatch::default();
        mark(&mut batch, libc::NFNL_MSG_BATCH_BEGIN);
        Self { family, batch, count: 0 }
    }

    /// Adds a change.
    pub(super) fn change(&mut self, kind: i32, flags: i32, body: impl FnOnce(&mut AttributeWriter<'_>)) {
        let family = self.family;
        self.batch.push(NFTABLES_SUBSYSTEM | kind as u16, flags, |out| {
            out.extend_from_slice(&[family, libc::NFNETLINK_V0 as u8, 0, 0]);
            body(&mut AttributeWriter(out));
        });
        self.count += 1;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Sends the changes to the kernel.
    pub(super) fn commit(mut self, socket: &mut NetlinkSocket) -> Result<(), NetlinkError> {
        if self.is_empty() {
            return Ok(());
        }
        mark(&mut self.batch, libc::NFNL_MSG_BATCH_END);
        // The kernel acknowledges changes, but not the end mark; the answer to the last change covers all before it.
        socket.send_with_ack(self.batch, self.count).map_err(|(_, refusal)| refusal)
    }
}

fn mark(batch: &mut NetlinkBatch, kind: i32) {
    batch.push(kind as u16, 0, |out| {
        out.extend_from_slice(&[libc::AF_UNSPEC as u8, libc::NFNETLINK_V0 as u8]);
        out.extend_from_slice(&(libc::NFNL_SUBSYS_NFTABLES as u16).to_be_bytes());
    });
}

/// Lists objects of one kind: `body` narrows the request, `each` receives the family and attributes of every answer.
pub(super) fn list(
    socket: &mut NetlinkSocket,
    kind: i32,
    family: u8,
    body: impl FnOnce(&mut AttributeWriter<'_>),
    mut each: impl FnMut(u8, &[u8]),
) -> Result<(), NetlinkError> {
    socket.dump(
        NFTABLES_SUBSYSTEM | kind as u16,
        libc::NLM_F_DUMP,
        |out| {
            out.extend_from_slice(&[family, libc::NFNETLINK_V0 as u8, 0, 0]);
            body(&mut AttributeWriter(out));
        },
        |_, answer| {
            if let Some((family, attributes)) = answer.first().zip(answer.get(4..)) {
                each(*family, attributes);
            }
        },
    )
}

/// Opens a socket in the calling thread's network namespace.
pub(super) fn open() -> io::Result<NetlinkSocket> {
    NetlinkSocket::open(NetlinkFamily::Netfilter)
}
