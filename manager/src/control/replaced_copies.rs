//! The copies of a volume that a restore on another node has replaced.

use std::collections::BTreeSet;

use hoist_proto::{
    id::NodeId,
    spec::{ClusterVolume, NodeState, VolumeStep},
};
use hoist_store::{StoreError, Tables, Tx};

use super::{ControlApi, ControlError, VolumeNodes, VolumeWorkError};
use crate::{
    claims,
    placement::{inventory, moves, volumes::noted},
};

/// Returns the nodes with the copy of a volume that a restore on this node replaces. They are away, or have returned
/// when the restore could no longer be called off.
fn replaced_by_restore(tables: &Tables, name: &str, node: &NodeId, generation: u64) -> Vec<NodeId> {
    let is_claimed = |id: &NodeId| {
        claims::on_source(tables, name).iter().any(|record| record.node == *id && claims::is_current(record))
    };
    let is_down = |id: &&NodeId| tables.nodes().get(id).is_some_and(|node| node.status.state == NodeState::Down);
    let mut holders = inventory::holders(tables, name);
    let in_use = match holders.next_back() {
        // The node's report of the restored volume may arrive before the restore is recorded.
        Some(latest) if latest == node => holders.next_back().filter(|other| claims::is_outdated(tables, name, other)),
        latest => latest,
    };
    let former = in_use.filter(|id| is_down(id) || generation > 0 && *id != node && is_claimed(id));

    let claimed = claims::on_source(tables, name).into_iter().map(|record| &record.node);
    let removed = claimed.filter(|id| tables.nodes().get(id).is_none());
    former.into_iter().chain(removed).cloned().collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns the anonymous volumes that a restore has replaced, each with a node that is back with its copy. They have no
/// records of their own.
fn replaced_anonymous_copies(tables: &Tables) -> Vec<(String, NodeId)> {
    let is_ready = |id: &NodeId| tables.nodes().get(id).is_some_and(|node| node.status.state == NodeState::Ready);
    let mut copies = Vec::new();

    for record in tables.claims().iter().filter(|record| is_ready(&record.node)) {
        let names = claims::replaced_anonymous_volumes(tables, record).into_iter();
        let at_rest =
            names.filter(|name| moves::move_of(tables, name).is_none() && moves::restore_of(tables, name).is_none());
        copies.extend(at_rest.map(|name| (name.clone(), record.node.clone())));
    }
    copies
}

/// Records that a node has a volume that was restored there, so that tasks go there at once.
pub(super) fn note_restored_volume(
    tx: &mut Tx<'_>,
    name: &str,
    node: &NodeId,
    generation: u64,
) -> Result<(), StoreError> {
    let replaced = replaced_by_restore(tx, name, node, generation);
    note_holder(tx, name, node)?;
    let Some(id) = tx.volumes().named(name).map(|volume| volume.id.clone()) else { return Ok(()) };

    tx.modify::<ClusterVolume>(&id, |volume| {
        volume.generations.extend((generation > 0).then(|| (node.clone(), generation)));
        volume.replaced_on.retain(|other| !replaced.contains(other));
        volume.replaced_on.extend(replaced.iter().cloned());
    })?;
    for other in &replaced {
        moves::stop_users(tx, other, &[name.to_owned()])?;
    }
    claims::record::end_lost(tx, |_, data| data.source == name).map(drop)
}

/// The same for the copy of one replica, which outdates no other.
pub(super) fn note_holder(tx: &mut Tx<'_>, name: &str, node: &NodeId) -> Result<(), StoreError> {
    let mut volume = match tx.volumes().named(name) {
        Some(volume) => (**volume).clone(),
        None if tx.nodes().len() > 1 => noted(name.to_owned(), None, node),
        None => return Ok(()),
    };

    if !volume.nodes.contains(node) {
        volume.nodes.push(node.clone());
    }
    volume.vanished_from = None;
    volume.foreign_on.retain(|other| other != node);
    volume.replaced_on.retain(|other| other != node);
    tx.put(volume)
}

impl ControlApi {
    /// Records that a node has taken a volume out of its trash.
    #[hoist_toolbox::boxed]
    pub async fn note_undeleted_volume(&self, name: &str, node: &NodeId) -> Result<(), ControlError> {
        Ok(self.inner.store.update(|tx| note_restored_volume(tx, name, node, 0)).await?)
    }

    /// Returns the replaced copies whose nodes are back.
    pub fn replaced_copies(&self) -> Vec<(String, NodeId)> {
        self.inner.store.view(|tables| {
            let names = tables.volumes().iter().map(|volume| &volume.spec.name);
            let named = names
                .flat_map(|name| inventory::replaced_copies(tables, name).map(|node| (name.clone(), node.clone())));
            named.chain(replaced_anonymous_copies(tables)).collect()
        })
    }

    /// Gives a replaced copy another name, so that nothing mounts it and nothing is lost. It can be repeated after an error.
    pub async fn set_copy_aside(
        &self,
        name: &str,
        node: &NodeId,
        nodes: &impl VolumeNodes,
    ) -> Result<(), VolumeWorkError> {
        let volumes = [name.to_owned()];
        let stop = self.inner.store.update(|tx| moves::stop_users(tx, node, &volumes).map_err(ControlError::from));
        stop.await?;
        self.wait_for_stopping_users(node, &volumes).await?;

        let new_name = format!("{name}-replaced-{}", self.inner.store.clock().now().strftime("%Y%m%d-%H%M%S"));
        nodes.step(node, VolumeStep::SetAside { volume: name.to_owned(), new_name: new_name.clone() }).await?;
        tracing::info!(volume = name, %node, new_name, "set a replaced copy aside");

        let update = self.inner.store.update(|tx| {
            let Some(id) = tx.volumes().named(name).map(|volume| volume.id.clone()) else { return Ok(()) };
            let forget = |volume: &mut ClusterVolume| {
                volume.nodes.retain(|other| other != node);
                volume.replaced_on.retain(|other| other != node);
                volume.generations.remove(node);
            };
            tx.modify::<ClusterVolume>(&id, forget).map_err(ControlError::from)
        });
        Ok(update.await?)
    }
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::Node;

    use super::*;
    use crate::{
        placement::{generations, inventory::InventoryOccasion},
        testing::TestControlPlane,
    };

    #[tokio::test]
    async fn a_restore_replaces_the_lost_copy_also_if_its_node_has_reported_first() {
        let world = TestControlPlane::new(2).await;
        let ids: Vec<NodeId> = world.store.view(|tables| tables.nodes().iter().map(|node| node.id.clone()).collect());
        let [lost, spare] = &ids[..] else { unreachable!() };

        let restore = |tx: &mut Tx<'_>| {
            inventory::record(tx, lost, &["data".to_owned()], InventoryOccasion::Change)?;
            tx.modify::<Node>(lost, |node| node.status.state = NodeState::Down)?;
            inventory::record(tx, spare, &["data".to_owned()], InventoryOccasion::Change)?;
            generations::record(tx, spare, &[("data".to_owned(), 1)].into())?;
            note_restored_volume(tx, "data", spare, 1)
        };
        world.store.update(restore).await.unwrap();

        let replaced = world.store.view(|tables| tables.volumes().named("data").unwrap().replaced_on.clone());
        assert_eq!(replaced, std::slice::from_ref(lost));
    }

    #[tokio::test]
    async fn a_rejoined_machine_sets_its_replaced_copy_aside_also_after_the_restored_one_has_moved() {
        let world = TestControlPlane::new(2).await;
        let ids: Vec<NodeId> = world.store.view(|tables| tables.nodes().iter().map(|node| node.id.clone()).collect());
        let [rejoined, holder] = &ids[..] else { unreachable!() };
        let removed = NodeId::random();

        let rejoin = |tx: &mut Tx<'_>| {
            tx.put(ClusterVolume { replaced_on: vec![removed.clone()], ..noted("data".into(), None, holder) })?;
            inventory::inherit(tx, rejoined, &removed)?;
            inventory::record(tx, rejoined, &["data".to_owned()], InventoryOccasion::Registration)
        };
        world.store.update(rejoin).await.unwrap();

        world.store.view(|tables| {
            assert_eq!(Vec::from_iter(inventory::holders(tables, "data")), [holder]);
            assert_eq!(tables.volumes().named("data").unwrap().replaced_on, std::slice::from_ref(rejoined));
        });
    }
}
