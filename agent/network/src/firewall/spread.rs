//! A chain that spreads new connections over backends, for virtual addresses and for the routing mesh.

use super::elements::SetElement;
use super::expression::{R0, RuleBuilder};
use super::objects::{self, NftSet, SET_FLAG_MAP};
use super::table::kind;
use super::wire::NftTransaction;

/// The size of the largest value that one expression can load.
const MAX_IMMEDIATE_BYTES: usize = 16;
const REGISTER_BYTES: usize = 4;

pub(super) struct SpreadingChain<'a> {
    pub(super) table: &'a str,
    pub(super) chain: &'a str,
    /// The map from random numbers to backends.
    pub(super) map: &'a str,
    /// Distinguishes the maps of one transaction.
    pub(super) map_id: u32,
    /// nft's number for the type of a backend, and its size in bytes.
    pub(super) backend_type: (u32, u32),
}

impl SpreadingChain<'_> {
    /// Replaces the chain's backends. `redirect` ends a rule that has loaded one of them into [`R0`].
    pub(super) fn put(
        &self,
        t: &mut NftTransaction,
        backends: &[Vec<u8>],
        redirect: impl Fn(&mut RuleBuilder<'_, '_>),
    ) {
        let Self { table, chain, map, map_id, backend_type } = *self;
        let set = NftSet { name: map, flags: SET_FLAG_MAP, key: (kind::INTEGER, 4), data: Some(backend_type) };

        objects::put_chain(t, table, chain, None);
        objects::empty_chain(t, table, chain);
        // Deleting a missing object fails, so it is created first.
        objects::put_set(t, table, &set, map_id, false);
        objects::delete_set(t, table, map);
        let Some(first) = backends.first() else { return };

        let elements: Vec<SetElement> = (0_u32..)
            .zip(backends)
            .map(|(number, backend)| SetElement::to_value(number.to_ne_bytes().into(), backend.clone()))
            .collect();
        objects::put_set(t, table, &set, map_id, false);
        objects::change_elements(t, table, map, &elements, true);

        let count = u32::try_from(backends.len()).unwrap_or(u32::MAX);
        objects::put_rule(t, table, chain, |r| redirect(r.random_below(count, R0).map(R0, map, R0)));

        // A packet that is in this table while the next change is committed still follows these rules, but finds their
        // map empty. Without a rule that needs none, its connection would fail.
        objects::put_rule(t, table, chain, |r| {
            let registers = (R0..).step_by(MAX_IMMEDIATE_BYTES / REGISTER_BYTES);
            for (register, part) in registers.zip(first.chunks(MAX_IMMEDIATE_BYTES)) {
                r.set(register, part);
            }
            redirect(r);
        });
    }
}
