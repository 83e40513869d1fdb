//! A snapshot of a cluster's state, from which a new manager restores the cluster.

use std::path::Path;

use hoist_link::UnlockKey;
use hoist_proto::{
    clock::SharedClock,
    id::NodeId,
    spec::{BackupJob, Cluster, Job, JobState, Node, Role},
    wire::{Certificate, ManagerAddress},
};
use hoist_store::{InMemoryProposer, Store, StoreError, Tx, encode_snapshot};

use crate::{
    ManagerError, ca,
    control::{ControlApi, ControlError, begin_generation},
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

    /// Reads the log of a manager that does not run. Returns the record of that manager too.
    ///
    /// # Errors
    /// Fails if the log cannot be read; `None` if there is none, or it lacks these records.
    pub fn of_log(
        dir: &Path,
        key: Option<&[u8; 32]>,
        clock: SharedClock,
    ) -> Result<Option<(Self, Node)>, ManagerError> {
        let store = Store::new(clock.clone());
        let Some(raft_id) = hoist_raft::read_log(dir, key, &store)? else { return Ok(None) };

        let found = store.view(|tables| {
            let cluster = tables.cluster()?;
            let is_own =
                |node: &Node| cluster.pki.is_none() || node.raft.as_ref().is_some_and(|raft| raft.id == raft_id);
            Some((Cluster::clone(cluster), Node::clone(tables.nodes().iter().find(|node| is_own(node))?)))
        });
        Ok(found.map(|(cluster, node)| (Self { index: store.index(), store, cluster, clock }, node)))
    }

    pub fn managers(&self) -> Vec<ManagerAddress> {
        self.store.view(crate::peers::managers)
    }

    /// Makes the certificates and tables that follow those of a new generation.
    pub fn raise_generation(&mut self) {
        self.cluster.generations.push(self.cluster.next_generation(self.clock.now()));
    }

    /// Issues a manager's certificate, signed by the cluster's root.
    ///
    /// # Errors
    /// Fails if the request or the root's key is malformed.
    pub fn issue(&self, node: &NodeId, request: &[u8]) -> Result<Certificate, ControlError> {
        Ok(ca::issue(&self.cluster, request, node, Role::Manager, self.clock.now())?)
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
            hold_what_may_have_run(tx)?;
            begin_generation(tx, &node, self.cluster.generation())
        };
        self.store.update(change).await.map_err(ControlError::from)?;
        Ok(self.store.view(|tables| encode_snapshot(tables, self.index + 1)).map_err(StoreError::from)?)
    }
}

/// Nobody knows what the nodes have started since the snapshot, and a job must not run twice.
fn hold_what_may_have_run(tx: &mut Tx<'_>) -> Result<(), StoreError> {
    let runs_once = |job: &Job| job.spec.replica.is_none() && job.spec.session.is_none();
    let waiting = tx.jobs().iter().filter(|job| job.status.state == JobState::Pending && runs_once(job));
    for id in waiting.map(|job| job.id.clone()).collect::<Vec<_>>() {
        tx.modify::<Job>(&id, |job| job.status.held = true)?;
    }

    let begun: Vec<_> = tx.open_backup_jobs().map(|job| job.id.clone()).collect();
    begun.iter().try_for_each(|id| tx.remove::<BackupJob>(id))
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
        let seal = move || encode_snapshot(&tables, index).map(|bytes| key.lock(SNAPSHOT_SEAL_CONTEXT, &bytes));
        Ok(hoist_toolbox::blocking(seal).await.map_err(StoreError::from)?)
    }
}
