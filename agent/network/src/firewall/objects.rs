//! Adds a table's objects to a transaction: sets, chains, rules, elements.

use super::elements::SetElement;
use super::expression::RuleBuilder;
use super::wire::{APPEND_FLAGS, CREATE_FLAGS, NftTransaction};

/// Elements per request: their attribute must stay below 64 KiB.
const MAX_ELEMENTS_PER_REQUEST: usize = 400;
/// The flag of sets that have data.
pub(super) const SET_FLAG_MAP: u32 = 0x8;

/// A set, or a map when it has data.
pub(super) struct NftSet<'a> {
    pub(super) name: &'a str,
    pub(super) flags: u32,
    /// The type and length of the set's keys.
    pub(super) key: (u32, u32),
    /// The type and length of the map's values; verdicts have no length.
    pub(super) data: Option<(u32, u32)>,
}

/// Where a base chain is hooked in: its type, the hook's number, the priority.
pub(super) type ChainHook<'a> = (&'a str, u32, i32);

pub(super) fn put_table(t: &mut NftTransaction, table: &str) {
    t.change(libc::NFT_MSG_NEWTABLE, CREATE_FLAGS, |a| {
        a.text(1, table).be32(2, 0);
    });
}

/// Deletes a table; the transaction fails if it does not exist.
pub(super) fn drop_table(t: &mut NftTransaction, table: &str) {
    t.change(libc::NFT_MSG_DELTABLE, 0, |a| {
        a.text(1, table);
    });
}

/// Adds a set. `number` distinguishes it from others in the transaction; `host_order` lets nft print keys that are in
/// the host's byte order.
pub(super) fn put_set(t: &mut NftTransaction, table: &str, set: &NftSet<'_>, number: u32, host_order: bool) {
    t.change(libc::NFT_MSG_NEWSET, CREATE_FLAGS, |a| {
        a.text(1, table).text(2, set.name).be32(3, set.flags).be32(4, set.key.0).be32(5, set.key.1);
        if let Some((kind, length)) = set.data {
            a.be32(6, kind);
            if length > 0 {
                a.be32(7, length);
            }
        }
        a.be32(10, number);
        if host_order {
            // User data for nft: type 0 (the keys' byte order), length 4, value 1 (the host's).
            let [a1, a2, a3, a4] = 1_u32.to_ne_bytes();
            a.bytes(13, &[0, 4, a1, a2, a3, a4]);
        }
    });
}

pub(super) fn delete_set(t: &mut NftTransaction, table: &str, name: &str) {
    t.change(libc::NFT_MSG_DELSET, 0, |a| {
        a.text(1, table).text(2, name);
    });
}

pub(super) fn put_chain(t: &mut NftTransaction, table: &str, name: &str, hook: Option<ChainHook<'_>>) {
    t.change(libc::NFT_MSG_NEWCHAIN, CREATE_FLAGS, |a| {
        a.text(1, table).text(3, name);
        if let Some((kind, number, priority)) = hook {
            a.nest(4, |h| {
                h.be32(1, number).bytes(2, &priority.to_be_bytes());
            });
            a.text(7, kind);
        }
    });
}

/// Removes all rules from a chain.
pub(super) fn empty_chain(t: &mut NftTransaction, table: &str, name: &str) {
    t.change(libc::NFT_MSG_DELRULE, 0, |a| {
        a.text(1, table).text(2, name);
    });
}

pub(super) fn delete_chain(t: &mut NftTransaction, table: &str, name: &str) {
    t.change(libc::NFT_MSG_DELCHAIN, 0, |a| {
        a.text(1, table).text(3, name);
    });
}

pub(super) fn put_rule(
    t: &mut NftTransaction,
    table: &str,
    chain: &str,
    expressions: impl FnOnce(&mut RuleBuilder<'_, '_>),
) {
    t.change(libc::NFT_MSG_NEWRULE, APPEND_FLAGS, |a| {
        a.text(1, table).text(2, chain);
        a.nest(4, |list| expressions(&mut RuleBuilder(list)));
    });
}

/// Inserts a rule after the one with this handle; without a handle, before all others.
pub(super) fn insert_rule(
    t: &mut NftTransaction,
    table: &str,
    chain: &str,
    behind: Option<u64>,
    expressions: impl FnOnce(&mut RuleBuilder<'_, '_>),
) {
    const POSITION: u16 = 6;
    t.change(libc::NFT_MSG_NEWRULE, if behind.is_some() { APPEND_FLAGS } else { CREATE_FLAGS }, |a| {
        a.text(1, table).text(2, chain);
        a.nest(4, |list| expressions(&mut RuleBuilder(list)));
        if let Some(handle) = behind {
            a.bytes(POSITION, &handle.to_be_bytes());
        }
    });
}

pub(super) fn change_elements(t: &mut NftTransaction, table: &str, set: &str, elements: &[SetElement], add: bool) {
    let (kind, flags) = if add { (libc::NFT_MSG_NEWSETELEM, CREATE_FLAGS) } else { (libc::NFT_MSG_DELSETELEM, 0) };
    for chunk in elements.chunks(MAX_ELEMENTS_PER_REQUEST) {
        t.change(kind, flags, |a| {
            a.text(1, table).text(2, set);
            a.nest(3, |list| {
                for element in chunk {
                    list.nest(1, |e| element.write(e));
                }
            });
        });
    }
}
