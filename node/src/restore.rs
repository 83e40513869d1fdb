//! Recovers a cluster that has lost its managers, by restarting it on this machine from a snapshot.

use hoist_link::{NodeKey, UnlockKey};
use hoist_manager::{ClusterBackup, ca};
use hoist_proto::{
    id::NodeId,
    spec::{Node, NodeDescription, NodeSpec, NodeStatus, RaftMember, RecordMeta, Role},
};

use super::{
    MemberError, Supervisor, address,
    change::refuse_own_projects,
    file::{KnownManager, NodeFile},
    renew, repair,
    running::{ManagerStartMode, dir, new_raft_id, remove_cluster_data},
};

/// The arguments of `swarm snapshot restore`.
pub struct SnapshotRestoreOptions {
    pub listen: String,
    pub advertise: String,
    pub data_address: String,
    /// The saved state, still encrypted.
    pub sealed: Vec<u8>,
    pub key: UnlockKey,
}

/// Makes this machine the only manager of the saved cluster. Workers that look for a manager at its address find it;
/// all other nodes have to join again.
pub(super) async fn restore(
    supervisor: &mut Supervisor,
    restore: SnapshotRestoreOptions,
) -> Result<NodeId, MemberError> {
    let member = supervisor.member.clone();
    if member.now().locked {
        return Err(MemberError::Locked);
    }
    if member.is_active() {
        return Err(MemberError::Already);
    }
    refuse_own_projects(&member)?;
    let mut saved = ClusterBackup::open(&restore.sealed, &restore.key, member.inner.parts.clock.clone())?;
    repair::raise_generation(&member, &mut saved);
    let (listen, advertise) = address::first_manager_addresses(&restore.listen, &restore.advertise).await?;
    // A new raft id: messages to the old managers may still arrive, and must not reach this one.
    let (node, raft_id, key) = (NodeId::random(), new_raft_id(), NodeKey::generate()?);
    let certificate = saved.issue(&node, &key.request()?)?;
    let record = Node {
        id: node.clone(),
        meta: RecordMeta::default(),
        spec: NodeSpec { role: Role::Manager, ..NodeSpec::default() },
        description: NodeDescription { hostname: member.inner.parts.hostname.clone(), ..NodeDescription::default() },
        status: NodeStatus { address: ca::host(&advertise.to_string()), ..NodeStatus::default() },
        manager: true,
        address: advertise.to_string(),
        data_address: restore.data_address.clone(),
        raft: Some(RaftMember { id: raft_id, reachable: true }),
        mesh_address: None,
        mesh_address6: None,
    };
    let tables = saved.into_tables_of(record).await?;
    supervisor.stop_node().await;
    let dir = dir(&member);
    let begun = async {
        remove_cluster_data(&member).await?;
        renew::take(&member, key, &certificate, &dir)?;
        let file = NodeFile {
            listen: listen.to_string(),
            advertise: advertise.to_string(),
            data_address: restore.data_address,
            raft_id: Some(raft_id),
            managers: vec![KnownManager { node: node.to_string(), raft_id, address: advertise.to_string() }],
            restoring: true,
            ..NodeFile::default()
        };
        file.save(&dir)?;
        supervisor.start_node_with(ManagerStartMode::Restored(tables)).await
    };
    if let Err(error) = begun.await {
        supervisor.stop_node().await;
        let forgotten = remove_cluster_data(&member)
            .await
            .and_then(|()| Ok(hoist_agent::set_node_id(&member.inner.parts.data_root, &NodeId::random())?));
        if let Err(error) = forgotten {
            tracing::error!(%error, "cannot remove a partly restored cluster");
        }
        supervisor.restart_node().await;
        return Err(error);
    }
    Ok(node)
}
