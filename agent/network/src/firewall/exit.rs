//! Rules for a namespace whose outbound traffic all goes through this process: see [`uplink`](crate::uplink).

use std::net::Ipv4Addr;

use super::elements::SetElement;
use super::expression::{MetaKey, R0};
use super::names::{CLIENT_MARK_CHAIN, PREROUTING_CHAIN, RELAYED_BRIDGES_SET, REPLY_MARK_CHAIN};
use super::objects::{self, NftSet};
use super::table::{BridgeRules, Firewall, kind};
use super::wire::NftTransaction;
use crate::uplink::{CLIENT_REPLY_MARK, CLIENT_SOURCE_MARK, UplinkRedirect};

impl Firewall {
    /// Redirects outbound connections to the uplink's socket. Applies to every later write of the table.
    pub(crate) fn set_exit(&mut self, exit: UplinkRedirect) {
        self.exit = Some(exit);
    }

    /// Adds the set of bridges whose containers reach other machines.
    pub(super) fn put_exit_set(&self, t: &mut NftTransaction) {
        /// The ID that distinguishes this set from the other sets of the transaction.
        const EXIT_SET_ID: u32 = 1000;
        if self.exit.is_some() {
            let set = NftSet { name: RELAYED_BRIDGES_SET, flags: 0, key: (kind::INTERFACE, 16), data: None };
            objects::put_set(t, &self.table, &set, EXIT_SET_ID, true);
        }
    }

    pub(super) fn put_exit(&self, t: &mut NftTransaction) {
        const PREROUTING_HOOK: u32 = 0;
        const OUTPUT_HOOK: u32 = 3;
        const TCP: u8 = libc::IPPROTO_TCP as u8;
        let Some(UplinkRedirect { link, address, port }) = self.exit else { return };
        self.rule(t, PREROUTING_CHAIN, |r| {
            r.load(MetaKey::InName, R0).in_set(R0, RELAYED_BRIDGES_SET).ipv4();
            r.load(MetaKey::Protocol, R0).is(R0, &[TCP]).leaves_by(link);
            r.set(R0, &Ipv4Addr::octets(&address)).set(R0 + 1, &port.to_be_bytes());
            r.redirect(libc::NFPROTO_IPV4 as u8, R0, R0 + 1);
        });
        // Calls under a caller's own address mark their connection, and replies carry its mark.
        self.chain(t, CLIENT_MARK_CHAIN, Some(("filter", OUTPUT_HOOK, -150)));
        self.rule(t, CLIENT_MARK_CHAIN, |r| {
            r.load(MetaKey::Mark, R0).is(R0, &CLIENT_SOURCE_MARK.to_ne_bytes());
            r.set(R0, &CLIENT_REPLY_MARK.to_ne_bytes()).mark_connection(R0);
        });
        self.chain(t, REPLY_MARK_CHAIN, Some(("filter", PREROUTING_HOOK, -150)));
        self.rule(t, REPLY_MARK_CHAIN, |r| {
            r.connection_mark(CLIENT_REPLY_MARK, u32::MAX).take_connection_mark();
        });
    }

    /// Adds or removes a bridge whose containers reach other machines.
    pub(super) fn set_outbound_bridge(&self, t: &mut NftTransaction, bridge: &BridgeRules, add: bool) {
        if self.exit.is_some() && !bridge.internal {
            self.elements(t, RELAYED_BRIDGES_SET, &[SetElement::bridge(&bridge.bridge)], add);
        }
    }
}
