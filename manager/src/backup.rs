//! A snapshot of a cluster's state, from which a new manager restores the cluster.

use hoist_link::{CertificateSubject, UnlockKey};
use hoist_proto::{
    clock::SharedClock,
    id::NodeId,
    spec::{Cluster, Node, Role},
    wire::Certificate,
};
use hoist_store::{InMemoryProposer, Store, Tx, encode_snapshot};

use crate::{
    ca,
    control::{ControlApi, ControlError, drop_managers_but},
};

/// The name under which the key seals snapshots.
const SNAPSHOT_SEAL_CONTEXT: &str = "snapshot";

/// The whole state of a cluster.
pub struct ClusterBackup {
    store: Store,
    index: u64,
    cluster: Cluster,
    clock: SharedClock,
}

impl std::fmt::Debug for ClusterBackup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Saved").field("cluster", &self.cluster.id).finish_non_exhaustive()
    }
}

impl ClusterBackup {
    /// Opens a snapshot that [`ControlApi::save`] created.
    ///
    /// # Errors
    /// Fails if the key is wrong, if the snapshot was modified or truncated, or if a newer version wrote it.
    pub fn open(sealed: &[u8], key: &UnlockKey, clock: SharedClock) -> Result<Self, ControlError> {
        if !UnlockKey::is_locked(sealed) {
            return Err(ControlError::invalid(
                "this is not a snapshot of a swarm: create one with hoist swarm snapshot save",
            ));
        }
        let bytes = key.unlock(SNAPSHOT_SEAL_CONTEXT, sealed).ok_or_else(|| {
            ControlError::invalid(
                "cannot decrypt the snapshot: the key is wrong, or the snapshot was changed since it was saved",
            )
        })?;
        // Only this value uses the store, until its tables become the log of a manager.
        let store = InMemoryProposer::store(clock.clone());
        let index = store.restore(&bytes).map_err(|error| ControlError::invalid(error.to_string()))?;
        let cluster = store.view(|tables| tables.cluster().filter(|cluster| cluster.pki.is_some()).cloned());
        let cluster = cluster.ok_or_else(|| ControlError::invalid("the snapshot contains no cluster"))?;
        Ok(Self { store, index, cluster: (*cluster).clone(), clock })
    }

    /// Issues a manager's certificate, signed by the cluster's root.
    ///
    /// # Errors
    /// Fails if the request or the root's key is malformed.
    pub fn issue(&self, node: &NodeId, request: &[u8]) -> Result<Certificate, ControlError> {
        let subject = CertificateSubject { node: node.clone(), cluster: self.cluster.id.clone(), role: Role::Manager };
        Ok(ca::issue(&self.cluster, request, &subject, self.clock.now())?)
    }

    /// Returns the tables for the log of the cluster's only manager: the previous managers are lost, or have to join
    /// again.
    ///
    /// # Errors
    /// Fails only if the store does.
    #[hoist_toolbox::boxed]
    pub async fn into_tables_of(self, manager: Node) -> Result<Vec<u8>, ControlError> {
        let node = manager.id.clone();
        let change = |tx: &mut Tx<'_>| {
            tx.put(manager)?;
            drop_managers_but(tx, &node)
        };
        self.store.update(change).await.map_err(ControlError::from)?;
        Ok(self.store.view(|tables| encode_snapshot(tables, self.index + 1)))
    }
}

impl ControlApi {
    /// Returns the whole state of the cluster, encrypted with the key: it contains secrets and the root's private key.
    ///
    /// # Errors
    /// Fails on a machine that is not part of a cluster.
    #[hoist_toolbox::boxed]
    pub async fn save(&self, key: UnlockKey) -> Result<Vec<u8>, ControlError> {
        self.cluster()?.pki.ok_or_else(|| ControlError::Precondition("this node is not part of a swarm".into()))?;
        let store = self.inner.store.clone();
        let (tables, index) = store.view_at(|tables, index| (tables.clone(), index));
        Ok(hoist_toolbox::blocking(move || key.lock(SNAPSHOT_SEAL_CONTEXT, &encode_snapshot(&tables, index))).await)
    }
}
