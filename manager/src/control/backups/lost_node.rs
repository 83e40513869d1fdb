//! A restore whose node goes down while it replaces files.
//!
//! The node replaces all of them or none, and nobody knows which until it is back. So the restore waits, and only a user
//! decides to give the node up.

use hoist_proto::{
    id::NodeId,
    spec::{BackupJob, BackupPhase, ClusterVolume, DataKind, NodeState, RestoredPart},
};
use hoist_store::{StoreError, Tables, Tx};

use super::destination::present_node;
use crate::tasks::{node_argument, node_name};

/// Returns the parts that a restore has to install on nodes that are down.
fn stuck_parts<'a>(tables: &'a Tables, job: &'a BackupJob) -> impl Iterator<Item = &'a RestoredPart> {
    let parts = job.restored_parts().iter().filter(|_| job.phase == BackupPhase::Installing);
    parts.filter(|restored| is_down(tables, &restored.node))
}

pub(super) fn is_down(tables: &Tables, node: &NodeId) -> bool {
    tables.nodes().get(node).is_some_and(|node| node.status.state == NodeState::Down)
}

/// Returns whether a restore waits for nodes that are down, and can end without them.
///
/// That is safe only where the data was anyway. Elsewhere, the node could return with a copy that no record knows, and
/// that outdates the one in use.
pub(super) fn can_be_given_up(tables: &Tables, job: &BackupJob) -> bool {
    let is_at_home = |restored: &RestoredPart| {
        restored.is_in_place && present_node(tables, &restored.snapshot.note.part) == Some(&restored.node)
    };
    stuck_parts(tables, job).next().is_some() && stuck_parts(tables, job).all(is_at_home)
}

/// Says for which node a restore waits, if that is down, and how to go on without it.
pub(super) fn explain_wait(tables: &Tables, job: &BackupJob) -> Option<String> {
    let node = &stuck_parts(tables, job).next()?.node;
    let command = match can_be_given_up(tables, job) {
        true => format!("hoist backup cancel {}", job.id.short()),
        false => format!("hoist node rm {}", node_argument(tables, node)),
    };

    Some(format!("waiting for node {}, which is down; if it is lost, run \"{command}\"", node_name(tables, node)))
}

/// Records that a node may have installed these parts, so that a later restore elsewhere outdates them in any case.
pub(super) fn note_unconfirmed(tx: &mut Tx<'_>, parts: &[&RestoredPart]) -> Result<(), StoreError> {
    for RestoredPart { node, destination, .. } in parts {
        let is_counted = destination.kind == DataKind::Volume && destination.generation > 0;
        let Some(volume) = tx.volumes().named(&destination.source).filter(|_| is_counted).cloned() else { continue };

        tx.modify::<ClusterVolume>(&volume.id, |volume| {
            _ = volume.generations.insert(node.clone(), destination.generation)
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hoist_proto::spec::{
        BackupPart, BackupSet, BackupWork, Node, RestoreDestination, SnapshotNote, StoredSnapshot, VolumeStep,
        VolumeStepError,
    };
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::{
        ProgressBroadcaster,
        control::{
            ControlApi, NoImages,
            backups::{BackupNodes, jobs},
        },
        placement::{moves, volumes::noted},
        testing::TestControlPlane,
    };

    struct SilentNodes;

    impl BackupNodes for SilentNodes {
        async fn send(&self, node: &NodeId, _: VolumeStep) -> Result<serde_json::Value, VolumeStepError> {
            Err(VolumeStepError::NoAnswer { node: node.to_string(), why: "it is down".into() })
        }
    }

    fn installing_on(node: &NodeId) -> BackupJob {
        let set = BackupSet {
            id: "set".into(),
            origin: String::new(),
            moment: jiff::Timestamp::UNIX_EPOCH,
            parts: 1,
            is_scheduled: false,
            is_suspect: false,
        };
        let part = BackupPart::named_volume("data");
        let note = SnapshotNote { set, part, bytes: None, is_dump: false, labels: Default::default() };
        let destination = RestoreDestination {
            kind: DataKind::Volume,
            source: "data".into(),
            may_replace: true,
            generation: 1,
            labels: Default::default(),
            claims: Vec::new(),
        };
        let snapshot = StoredSnapshot { id: "snapshot".into(), note };
        let restored =
            RestoredPart { target: "offsite".into(), snapshot, node: node.clone(), is_in_place: true, destination };

        let work = BackupWork::Restore { parts: vec![restored], salvages: false, omission: None, restarts_users: true };
        BackupJob { phase: BackupPhase::Installing, ..jobs::new("data".into(), vec!["offsite".into()], work) }
    }

    /// The volume is on `node1`, and a restore is replacing it on a node with this name and state.
    async fn restoring(name: &str, state: NodeState) -> (TestControlPlane, ControlApi) {
        let world = TestControlPlane::new(2).await;
        let store = world.store.clone();
        let progress = ProgressBroadcaster::default();
        let control = ControlApi::new(store, progress, NodeId::random(), Arc::new(NoImages), CancellationToken::new());

        let holder = control.node("node1").unwrap().id;
        let node = control.node(name).unwrap().id;
        let prepare = |tx: &mut Tx<'_>| {
            tx.put(noted("data".into(), None, &holder))?;
            tx.modify::<Node>(&node, |node| {
                node.status.state = state;
                node.description.protocol = hoist_proto::protocol::Protocol::NEWEST;
            })?;
            tx.put(installing_on(&node))
        };
        world.store.update(prepare).await.unwrap();
        (world, control)
    }

    #[tokio::test]
    async fn cancelling_gives_up_the_node_that_is_down_with_its_own_data() {
        let (world, control) = restoring("node1", NodeState::Down).await;
        let waiting = control.backup_jobs().remove(0).message;
        assert!(waiting.contains("node1, which is down; if it is lost, run \"hoist backup cancel "), "{waiting}");

        tokio::select! {
            () = control.run_backup_jobs(&SilentNodes) => unreachable!(),
            cancelled = control.cancel_backup_jobs("data") => cancelled.unwrap(),
        }

        assert_eq!(control.backup_jobs()[0].phase, BackupPhase::Failed);
        world.store.view(|tables| {
            assert!(moves::restore_of(tables, "data").is_none());
            assert_eq!(Vec::from_iter(tables.volumes().named("data").unwrap().generations.values()), [&1]);
        });
    }

    #[tokio::test]
    async fn a_node_that_is_up_or_would_get_a_second_copy_is_not_given_up() {
        for (node, state, advice) in
            [("node1", NodeState::Ready, "is about to end"), ("node2", NodeState::Down, "hoist node rm node2")]
        {
            let (_world, control) = restoring(node, state).await;

            let refusal = control.cancel_backup_jobs("data").await.unwrap_err().to_string();

            assert!(refusal.contains(advice), "{refusal}");
        }
    }
}
