//! Reads and changes the settings of the cluster itself.

use std::sync::Arc;

use hoist_link::CertificateSubject;
use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    protocol::Protocol,
    spec::{Cluster, ClusterSpec, Node, NodeState, RaftMember, Role, Task, TaskState},
    wire::Certificate,
};
use hoist_store::{StoreError, Tx};

use super::{ControlApi, ControlError};
use crate::{ca, jobs::recovered_sessions, protocol_version};

/// The tokens with which nodes can join.
#[derive(Debug, Clone)]
pub struct ClusterJoinTokens {
    pub worker: String,
    pub manager: String,
}

/// The data that the first manager needs so that others can join it.
#[derive(Debug, Clone)]
pub struct OpenedCluster {
    pub cluster: Cluster,
    pub certificate: Certificate,
}

/// Makes `node` the only manager, in a generation whose nodes take no orders from the former ones.
pub(crate) fn begin_generation(tx: &mut Tx<'_>, node: &NodeId, generation: u64) -> Result<(), StoreError> {
    if let Some(cluster) = tx.cluster().filter(|cluster| cluster.generation() < generation).cloned() {
        tx.modify::<Cluster>(&cluster.id, |cluster| cluster.generations.push(generation))?;
    }

    // The former managers may have replaced these since.
    let is_expected = |task: &&Arc<Task>| task.desired == TaskState::Running && !task.status.state.is_final();
    for task in tx.tasks().iter().filter(is_expected).cloned().collect::<Vec<_>>() {
        tx.modify::<Task>(&task.id, |task| task.is_recovered = true)?;
    }
    recovered_sessions::mark_all(tx)?;

    // The log of a manager that was away can be as far behind as a snapshot.
    for id in tx.nodes().iter().map(|node| node.id.clone()).collect::<Vec<_>>() {
        tx.modify::<Node>(&id, |node| {
            node.status.may_run_unknown_tasks = true;
            node.status.was_in_recovery = true;
        })?;
    }

    drop_managers_but(tx, node)
}

fn drop_managers_but(tx: &mut Tx<'_>, node: &NodeId) -> Result<(), StoreError> {
    let now = tx.now();
    let others: Vec<NodeId> = tx
        .nodes()
        .iter()
        .filter(|other| other.id != *node && (other.manager || other.raft.is_some()))
        .map(|other| other.id.clone())
        .collect();
    for other in others {
        tx.modify::<Node>(&other, |other| {
            other.raft = None;
            // The machine will rejoin as another node with the same tunnel key.
            other.description.tunnel_key = None;
            other.manager = false;
            other.spec.role = Role::Worker;
            other.status.state = NodeState::Down;
            other.status.message = "the cluster was recreated without this manager".into();
            other.status.since = now;
        })?;
    }
    Ok(())
}

impl ControlApi {
    /// Returns the cluster's record.
    ///
    /// # Errors
    /// Fails if this manager is new and has not received the record yet.
    pub fn cluster(&self) -> Result<Cluster, ControlError> {
        let cluster = self.inner.store.view(|tables| tables.cluster().map(|cluster| (**cluster).clone()));
        cluster
            .ok_or_else(|| ControlError::Precondition("this manager has not received the cluster's record yet".into()))
    }

    /// Returns the join tokens.
    ///
    /// # Errors
    /// Fails if the cluster has no join tokens.
    pub fn tokens(&self) -> Result<ClusterJoinTokens, ControlError> {
        let pki = self.cluster()?.pki.ok_or(ca::PkiError::Alone)?;
        Ok(ClusterJoinTokens { worker: ca::token(&pki, Role::Worker)?, manager: ca::token(&pki, Role::Manager)? })
    }

    /// Issues a certificate for this manager itself, with the root key in its own log. If the certificates of all
    /// managers have expired, they cannot reach a leader to renew them.
    ///
    /// # Errors
    /// Fails if the log is not available, or does not list this node as a manager.
    pub fn renew_own_certificate(
        &self,
        subject: &CertificateSubject,
        request: &[u8],
    ) -> Result<Certificate, ControlError> {
        let is_manager =
            self.inner.store.view(|tables| tables.get::<Node>(&subject.node).is_some_and(|node| node.manager));
        if !is_manager {
            return Err(ControlError::Precondition(format!("node {} is not a manager of this cluster", subject.node)));
        }
        Ok(ca::issue(&self.cluster()?, request, &subject.node, Role::Manager, self.inner.store.clock().now())?)
    }

    /// Turns the single-node cluster into one that others can join, and issues this node's certificate.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    pub async fn open(
        &self,
        node: &NodeId,
        request: &[u8],
        address: &str,
        change: impl FnOnce(&mut Cluster, &mut Node) + Send,
    ) -> Result<OpenedCluster, ControlError> {
        let pki = ca::initialize(self.inner.store.clock().now())?;
        let cluster = self
            .inner
            .store
            .update(|tx| {
                let mut cluster = tx
                    .cluster()
                    .map(|cluster| (**cluster).clone())
                    .ok_or_else(|| ControlError::Precondition("the cluster's record is missing".into()))?;
                let mut record = tx
                    .get::<Node>(node)
                    .map(|node| (**node).clone())
                    .ok_or_else(|| ControlError::NoSuchNode(node.to_string()))?;
                cluster.pki = Some(pki);
                record.address = address.to_owned();
                record.status.address = ca::host(address);
                record.spec.role = Role::Manager;
                record.manager = true;
                record.raft = Some(RaftMember { id: 1, reachable: true });
                change(&mut cluster, &mut record);
                tx.put(cluster.clone())?;
                tx.put(record)?;
                Ok::<_, ControlError>(cluster)
            })
            .await?;
        let certificate = ca::issue(&cluster, request, node, Role::Manager, self.inner.store.clock().now())?;
        Ok(OpenedCluster { cluster, certificate })
    }

    /// Begins a generation of the cluster, in which this node is the only manager.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    #[hoist_toolbox::boxed]
    pub async fn drop_other_managers(&self, node: &NodeId, generation: u64) -> Result<(), ControlError> {
        Ok(self.inner.store.update(|tx| begin_generation(tx, node, generation)).await?)
    }

    /// Turns the cluster back into a single node that others cannot join.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    #[hoist_toolbox::boxed]
    pub async fn close(&self) -> Result<(), ControlError> {
        Ok(self
            .inner
            .store
            .update(|tx| {
                if let Some(cluster) = tx.cluster().cloned() {
                    tx.modify::<Cluster>(&cluster.id, |cluster| cluster.pki = None)?;
                }
                Ok::<_, StoreError>(())
            })
            .await?)
    }

    /// Changes the cluster's settings. `version` is the one that the caller has read.
    ///
    /// # Errors
    /// Fails if the settings were changed concurrently, or if a value is invalid.
    pub async fn update_cluster(
        &self,
        version: Option<u64>,
        change: impl FnOnce(&mut Cluster, Timestamp) -> Result<(), ControlError> + Send,
    ) -> Result<Cluster, ControlError> {
        self.inner
            .store
            .update(|tx| {
                let mut cluster = tx.cluster().map(|cluster| (**cluster).clone()).ok_or_else(|| {
                    ControlError::Precondition("this manager has not received the cluster's record yet".into())
                })?;
                if version.is_some_and(|version| version != cluster.meta.version) {
                    return Err(ControlError::Conflict("update out of sequence".into()));
                }
                let image_copies = cluster.spec.image_copies;
                change(&mut cluster, tx.now())?;
                if cluster.spec.image_copies != image_copies {
                    protocol_version::require(tx, Protocol::IMAGE_COPIES, "--image-copies")
                        .map_err(ControlError::Precondition)?;
                }
                check(&cluster.spec)?;
                tx.put(cluster.clone())?;
                Ok(cluster)
            })
            .await
    }

    /// Starts to replace the root certificate.
    ///
    /// # Errors
    /// Fails if the cluster has no root certificate, or if the new one is invalid.
    #[hoist_toolbox::boxed]
    pub async fn rotate_root(&self, next: Option<(String, String)>) -> Result<(), ControlError> {
        self.update_cluster(None, |cluster, now| {
            let pki = cluster.pki.as_mut().ok_or(ca::PkiError::Alone)?;
            let next = next.as_ref().map(|(certificate, key)| (certificate.as_str(), key.as_str()));
            ca::rotate::start(pki, next, now)?;
            cluster.spec.force_rotate += 1;
            Ok(())
        })
        .await
        .map(drop)
    }

    /// Returns the tables, for reading only.
    pub fn store(&self) -> &hoist_store::Store {
        &self.inner.store
    }
}

/// Refuses settings with which the cluster would not work.
fn check(spec: &ClusterSpec) -> Result<(), ControlError> {
    let wrong = |text: &str| Err(ControlError::Invalid(vec![text.to_owned()]));
    if spec.heartbeat < std::time::Duration::from_millis(100) {
        return wrong("the dispatcher's heartbeat period must be at least 100ms");
    }
    if spec.certificate_life < std::time::Duration::from_secs(60) {
        return wrong("certificates must be valid for at least a minute");
    }
    Ok(())
}
