//! Recognises a machine with an old copy of a node's disk: a clone, or one that was set back to a snapshot.
//!
//! A node counts on its disk for how many seconds it has been in use, and reports that with each heartbeat. The count is
//! only written to its record when it falls silent.

use std::{
    collections::BTreeMap,
    sync::{MutexGuard, PoisonError},
};

use hoist_proto::{id::NodeId, wire::EXPELLED_OUTDATED};
use hoist_store::RecordIndex;
use tonic::Status;

use super::{
    Dispatcher,
    registration::{NodeRegistration, expel},
};

/// A disk that lies about its cache may lose this much in a power failure.
const TOLERATED_SECONDS: u64 = 30;

impl Dispatcher {
    pub(super) fn disk_ages(&self) -> MutexGuard<'_, BTreeMap<NodeId, u64>> {
        self.inner.disk_ages.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps services from running on data that lacks what they have written since the copy.
    pub(super) fn refuse_old_copy(&self, node: &NodeId, registration: &NodeRegistration) -> Result<(), Status> {
        let heard = self.disk_ages().get(node).copied().unwrap_or_default();
        let is_old = self.inner.store.view(|tables| {
            let Some(record) = tables.nodes().get(node) else { return false };
            let mut data = tables.claims().by(RecordIndex::Node, node.as_str()).flat_map(|record| &record.claim.data);
            let is_same_machine = record.description.hostname == registration.description.hostname;

            let lag = heard.max(record.status.disk_age).saturating_sub(registration.disk_age);
            lag > if is_same_machine { TOLERATED_SECONDS } else { 0 } && data.any(|data| !data.is_shared)
        });
        if !is_old || registration.disk_age == 0 {
            return Ok(());
        }

        tracing::warn!(%node, address = ?registration.address, "refused a machine with an old copy of the node's disk");
        Err(expel(
            EXPELLED_OUTDATED,
            format!(
                "this machine has an old copy of the disk of node {node}, so its services do not start here; start the \
                 original, or to go on with this older data, run \"hoist swarm leave --force\" and join again"
            ),
        ))
    }
}
