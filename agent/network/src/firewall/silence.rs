//! A table that drops all packets from some addresses, for labs.

use std::net::IpAddr;

use super::{
    expression::{PayloadBase, R0, Verdict},
    objects,
    wire::{self, INET, NftTransaction},
};
use crate::netlink::NetlinkError;

const LAB_TABLE: &str = "hoist-lab";
const BLOCK_CHAIN: &str = "silence";

/// Replaces the table in the calling thread's namespace; removes it if there are no sources.
pub(crate) fn block_sources(sources: &[IpAddr]) -> Result<(), NetlinkError> {
    const PREROUTING_HOOK: u32 = 0;
    /// Runs before connection tracking, whose `raw` priority is -300.
    const PRIORITY_BEFORE_CONNTRACK: i32 = -350;
    let mut socket = wire::open().map_err(|err| NetlinkError {
        errno: nix::errno::Errno::from_raw(err.raw_os_error().unwrap_or(libc::EIO)),
        words: None,
    })?;
    let mut t = NftTransaction::new(INET);
    // Deleting a missing table fails, so it is created first.
    objects::put_table(&mut t, LAB_TABLE);
    objects::drop_table(&mut t, LAB_TABLE);
    if !sources.is_empty() {
        objects::put_table(&mut t, LAB_TABLE);
        objects::put_chain(
            &mut t,
            LAB_TABLE,
            BLOCK_CHAIN,
            Some(("filter", PREROUTING_HOOK, PRIORITY_BEFORE_CONNTRACK)),
        );
    }
    for source in sources {
        objects::put_rule(&mut t, LAB_TABLE, BLOCK_CHAIN, |rule| {
            match source {
                IpAddr::V4(v4) => rule.ipv4().payload(PayloadBase::Network, 12, 4, R0).is(R0, &v4.octets()),
                IpAddr::V6(v6) => rule.ipv6().payload(PayloadBase::Network, 8, 16, R0).is(R0, &v6.octets()),
            }
            .verdict(Verdict::Drop);
        });
    }
    t.commit(&mut socket)
}
