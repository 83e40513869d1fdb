//! Which copy of a volume counts. Each move and restore raises a generation that is stored with the files, so it outlasts
//! a recovery from older records.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::{
    id::NodeId,
    spec::{ClaimScope, ClusterClaim, ClusterVolume, NodeState},
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use super::{inventory, moves};
use crate::{backup_reports, claims};

/// Records how often a node's volumes have been moved or restored.
pub(crate) fn record(tx: &mut Tx<'_>, node: &NodeId, generations: &BTreeMap<String, u64>) -> Result<(), StoreError> {
    let is_gone = |volume: &ClusterVolume| volume.foreign_on.contains(node) && !volume.nodes.contains(node);
    for volume in tx.volumes().iter().filter(|volume| is_gone(volume)).cloned().collect::<Vec<_>>() {
        tx.modify::<ClusterVolume>(&volume.id, |volume| volume.foreign_on.retain(|other| other != node))?;
    }

    for (name, generation) in generations {
        let Some(volume) = tx.volumes().named(name).cloned() else { continue };
        if volume.generations.get(node) != Some(generation) && !volume.foreign_on.contains(node) {
            tx.modify::<ClusterVolume>(&volume.id, |volume| _ = volume.generations.insert(node.clone(), *generation))?;
        }
    }
    Ok(())
}

/// Keeps the volumes of a machine that is new to the cluster from outdating those in use: it may be the spare on which a
/// recovery was rehearsed.
pub(crate) fn disregard_those_of(tx: &mut Tx<'_>, newcomer: &NodeId) -> Result<(), StoreError> {
    let is_up = |id: &NodeId| tx.nodes().get(id).is_some_and(|node| node.status.state != NodeState::Down);
    let is_used_elsewhere = |volume: &ClusterVolume| {
        claims::on_source(tx, &volume.spec.name).iter().any(|record| record.node != *newcomer && is_up(&record.node))
    };
    let brought = tx.volumes().iter().filter(|volume| volume.generations.contains_key(newcomer));

    for volume in brought.filter(|volume| is_used_elsewhere(volume)).cloned().collect::<Vec<_>>() {
        tracing::warn!(volume = volume.spec.name, node = %newcomer, "a new node's copy of a volume does not count");
        tx.modify::<ClusterVolume>(&volume.id, |volume| {
            volume.generations.remove(newcomer);
            volume.foreign_on.push(newcomer.clone());
        })?;
    }
    Ok(())
}

/// Gives up the copies that a restore has replaced, if a recovery has lost the record of that.
pub(crate) fn replace_outdated(tx: &mut Tx<'_>) -> Result<(), StoreError> {
    let restored = tx.volumes().iter().filter(|volume| !volume.generations.is_empty());
    let outdated =
        restored.flat_map(|volume| outdated_copies(tx, volume).into_iter().map(|node| (volume.clone(), node)));

    for (volume, node) in outdated.collect::<Vec<_>>() {
        tracing::warn!(volume = volume.spec.name, %node, "a volume was replaced by a restore on another node");
        note_former_copy(tx, &volume.spec.name, &node)?;
        tx.modify::<ClusterVolume>(&volume.id, |volume| volume.replaced_on.push(node.clone()))?;
        moves::stop_users(tx, &node, std::slice::from_ref(&volume.spec.name))?;
    }
    Ok(())
}

/// Keeps the backups of a node's copy from counting, if services have used that copy until now.
fn note_former_copy(tx: &mut Tx<'_>, name: &str, node: &NodeId) -> Result<(), StoreError> {
    let in_use = claims::on_source(tx, name).into_iter().find(|record| record.node == *node);
    let Some(record) = in_use.cloned() else { return Ok(()) };

    let mut copies = record.claim.data.iter().filter(|data| data.source == name);
    copies.try_for_each(|data| backup_reports::note_former_copy(tx, &record, data))
}

fn outdated_copies(tables: &Tables, volume: &ClusterVolume) -> Vec<NodeId> {
    let name = &volume.spec.name;
    let holders = || inventory::holders(tables, name).filter_map(|id| tables.nodes().get(id));
    let is_recovered = holders().next_back().is_some_and(|latest| latest.status.was_in_recovery);
    if !is_recovered || moves::move_of(tables, name).is_some() || !is_single(tables, name) {
        return Vec::new();
    }

    // Until its node has reported, a copy may be that of a still later restore.
    let reported = holders().filter(|node| node.status.was_in_recovery && !node.status.may_run_unknown_tasks);
    let has_counted = |node: &NodeId| {
        let is_claimed = tables.claims().by(RecordIndex::Source, name).any(|record| record.node == *node);
        (is_claimed || volume.generations.contains_key(node)) && !volume.foreign_on.contains(node)
    };
    reported
        .map(|node| node.id.clone())
        .filter(|node| has_counted(node) && claims::is_outdated(tables, name, node))
        .collect()
}

/// Returns whether the services of a volume need one copy of it. Replicas on several nodes each have their own.
fn is_single(tables: &Tables, name: &str) -> bool {
    let records = claims::on_source(tables, name);
    let nodes: BTreeSet<&NodeId> = records.iter().map(|record| &record.node).collect();
    nodes.len() == 1 && records.iter().all(|record| follows_its_volumes(tables, record))
}

fn follows_its_volumes(tables: &Tables, record: &ClusterClaim) -> bool {
    let owner = &record.claim.owner;
    let service = tables.services().named(&owner.service_name);
    owner.slot != 0 && service.is_none_or(|service| ClaimScope::of_service(&service.spec) != ClaimScope::Nothing)
}
