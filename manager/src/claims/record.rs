//! Keeps the records of claims the same as the nodes' own.

use std::{collections::BTreeSet, sync::Arc};

use hoist_proto::{
    id::{ClaimId, NodeId, ServiceId},
    spec::{
        Claim, ClaimOwner, ClaimReport, ClaimStanding, ClusterClaim, DataKind, DependencyCondition, RecordMeta,
        Service, Task, TaskState, WrittenData,
    },
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use super::{highest_generation, is_current, of_owner, on_node};
use crate::backup_reports;

fn all_on(tables: &Tables, node: &NodeId) -> Vec<Arc<ClusterClaim>> {
    tables.claims().by(RecordIndex::Node, node.as_str()).cloned().collect()
}

/// Writes a node's report. If that names all its owners, returns the services among them that no longer exist.
pub(crate) fn write_report(
    tx: &mut Tx<'_>,
    node: &NodeId,
    report: ClaimReport,
) -> Result<BTreeSet<ServiceId>, StoreError> {
    for claim in report.changed {
        if is_of_unknown_restore(tx, node, &claim) {
            note_former_copies(tx, &claim.owner, node)?;
        }
        write_claim(tx, node, claim)?;
    }
    for owner in &report.ended {
        if let Some(record) = on_node(tx, owner, node).cloned() {
            tx.remove::<ClusterClaim>(&record.id)?;
        }
    }

    let Some(owners) = report.all_owners else { return Ok(BTreeSet::new()) };
    keep_only(tx, node, owners)?;

    let services = all_on(tx, node).into_iter().map(|record| record.claim.service.clone());
    Ok(services.filter(|service| tx.services().get(service).is_none()).collect())
}

/// Records that a node has no claims but those of these owners.
pub(crate) fn keep_only(tx: &mut Tx<'_>, node: &NodeId, owners: Vec<ClaimOwner>) -> Result<(), StoreError> {
    let owners: BTreeSet<ClaimOwner> = owners.into_iter().collect();
    for record in all_on(tx, node).into_iter().filter(|record| !owners.contains(&record.claim.owner)) {
        tracing::info!(owner = record.name, %node, "the node does not have a claim that was recorded for it");
        drop_unknown(tx, &record)?;
    }
    Ok(())
}

/// Handles a claim that its node does not have. Anonymous volumes that a task has had there may have moved since, which
/// only the claims can tell.
fn drop_unknown(tx: &mut Tx<'_>, record: &ClusterClaim) -> Result<(), StoreError> {
    let owner = &record.claim.owner;
    let mut vanished = ClusterClaim { standing: ClaimStanding::Vanished, ..record.clone() };
    vanished.claim.retain(|data| data.kind == DataKind::AnonymousVolume);

    let has_run = tx.tasks_of(&record.claim.service).any(|task| {
        let was_started = task.status.state == TaskState::Running || task.status.running_since.is_some();
        was_started && task.slot == owner.slot && task.node.as_ref() == Some(&record.node)
    });
    if !has_run || owner.slot == 0 || !is_current(record) || vanished.claim.data.is_empty() {
        return tx.remove::<ClusterClaim>(&record.id);
    }

    let mut others = of_owner(tx, owner).into_iter().filter(|other| other.node != record.node);
    let heir = others.find(|other| shares_data(&other.claim, &vanished.claim)).map(|other| other.node.clone());
    tx.put(vanished)?;
    heir.map_or(Ok(()), |node| make_current(tx, owner, &node))
}

fn shares_data(one: &Claim, other: &Claim) -> bool {
    one.all_data().any(|data| other.all_data().any(|theirs| theirs.source == data.source))
}

fn write_claim(tx: &mut Tx<'_>, node: &NodeId, claim: Claim) -> Result<(), StoreError> {
    let Some(node_name) = tx.nodes().get(node).map(|node| node.display_name().to_owned()) else { return Ok(()) };
    let owner = claim.owner.clone();
    let has_rival = of_owner(tx, &owner).iter().any(|other| other.node != *node && is_current(other));
    let was_missed =
        |other: &&Arc<ClusterClaim>| other.standing == ClaimStanding::Vanished && shares_data(&other.claim, &claim);
    let was_restored = is_of_unknown_restore(tx, node, &claim);
    if was_restored {
        stop_elsewhere(tx, &owner, node)?;
    }
    let counts =
        owner.slot == 0 || was_restored || has_arrived(tx, node, &claim) || of_owner(tx, &owner).iter().any(was_missed);

    match on_node(tx, &owner, node).cloned() {
        Some(known) if known.claim == claim && known.node_name == node_name => {}
        Some(known) => tx.put(ClusterClaim { claim, node_name, ..(*known).clone() })?,
        None => tx.put(ClusterClaim {
            id: ClaimId::random(),
            meta: RecordMeta::default(),
            name: owner.to_string(),
            node: node.clone(),
            node_name,
            standing: if counts || !has_rival { ClaimStanding::Current } else { ClaimStanding::LeftBehind },
            claim,
        })?,
    }

    if counts { make_current(tx, &owner, node) } else { Ok(()) }
}

/// Returns whether the owner's data was restored on this node, and a recovery has lost the record of that.
fn is_of_unknown_restore(tables: &Tables, node: &NodeId, claim: &Claim) -> bool {
    let was_in_recovery = tables.nodes().get(node).is_some_and(|node| node.status.was_in_recovery);
    was_in_recovery && claim.owner.slot != 0 && claim.generation > highest_generation(tables, &claim.owner)
}

/// Keeps the backups of an owner's data on other nodes from counting for the data on this one.
fn note_former_copies(tx: &mut Tx<'_>, owner: &ClaimOwner, node: &NodeId) -> Result<(), StoreError> {
    let former = of_owner(tx, owner).into_iter().filter(|other| other.node != *node && is_current(other));

    for record in former.cloned().collect::<Vec<_>>() {
        for data in record.claim.data.iter().filter(|data| !data.is_shared) {
            backup_reports::note_former_copy(tx, &record, data)?;
        }
    }
    Ok(())
}

/// Stops an owner's tasks on all other nodes.
fn stop_elsewhere(tx: &mut Tx<'_>, owner: &ClaimOwner, node: &NodeId) -> Result<(), StoreError> {
    let Some(service) = tx.services().named(&owner.service_name) else { return Ok(()) };
    let wanted = tx.tasks_of(&service.id).filter(|task| task.slot == owner.slot && task.desired <= TaskState::Running);
    let elsewhere = wanted.filter(|task| task.node.as_ref().is_some_and(|other| other != node));
    // The slot of a stopped task is filled again, so a migration would run once more, on the restored data.
    let elsewhere = elsewhere.filter(|task| !has_run_its_course(tx, service, task));

    for task in elsewhere.cloned().collect::<Vec<_>>() {
        tracing::warn!(task = task.name, %node, "a task is to stop, because its data was restored on another node");
        tx.modify::<Task>(&task.id, |task| task.desired = TaskState::Shutdown)?;
    }
    Ok(())
}

/// Returns whether a task has completed, or was meant to run only once and has failed.
fn has_run_its_course(tables: &Tables, service: &Service, task: &Task) -> bool {
    let mut dependencies = tables.dependents_of(&service.spec.name).flat_map(|other| &other.spec.depends_on);
    let is_migration = dependencies.any(|dependency| {
        dependency.service == service.spec.name
            && dependency.condition == DependencyCondition::ServiceCompletedSuccessfully
    });

    task.status.state == TaskState::Complete
        || task.status.state.is_final() && (is_migration || service.spec.mode.is_job())
}

/// Returns whether an owner belongs on a node now, because its task or its volume has been sent there. Otherwise its claim
/// there is from an earlier stay.
fn has_arrived(tables: &Tables, node: &NodeId, claim: &Claim) -> bool {
    let has_task = tables.active_tasks_on(node).any(|task| {
        task.slot == claim.owner.slot && task.service == claim.service && task.desired <= TaskState::Running
    });
    let is_only_here = |data: &WrittenData| {
        let mut moves = tables.automation().into_iter().flat_map(|automation| automation.moves.values());
        let record = tables.volumes().named(&data.source);
        moves.any(|moving| moving.to == *node && moving.volumes.contains(&data.source))
            || record.is_some_and(|volume| volume.nodes == [node.clone()] && volume.generations.contains_key(node))
    };

    has_task || claim.data.iter().any(is_only_here)
}

/// Makes an owner's claim on a node the one that counts, if it has one there.
fn make_current(tx: &mut Tx<'_>, owner: &ClaimOwner, node: &NodeId) -> Result<(), StoreError> {
    let records: Vec<Arc<ClusterClaim>> = of_owner(tx, owner).into_iter().cloned().collect();
    if owner.slot == 0 || records.iter().all(|record| record.node != *node) {
        return Ok(());
    }

    for record in records {
        let standing = if record.node == *node { ClaimStanding::Current } else { ClaimStanding::LeftBehind };
        if record.node != *node && is_lost(tx, &record) {
            tx.remove::<ClusterClaim>(&record.id)?;
        } else if record.standing != standing {
            tracing::info!(owner = record.name, node = record.node_name, ?standing, "a slot has changed its node");
            tx.modify::<ClusterClaim>(&record.id, |record| record.standing = standing)?;
        }
    }
    Ok(())
}

/// Returns whether no node keeps a claim up to date.
fn is_lost(tables: &Tables, record: &ClusterClaim) -> bool {
    record.standing == ClaimStanding::Vanished || tables.nodes().get(&record.node).is_none()
}

/// Records that a task was given a node. If its slot has been there before, the node has nothing new to report.
pub(crate) fn note_placement(tx: &mut Tx<'_>, task: &Task, node: &NodeId) -> Result<(), StoreError> {
    if tx.claims().is_empty() {
        return Ok(());
    }
    make_current(tx, &ClaimOwner::of(task), node)
}

/// Records that an owner's data was restored on a node, before that reports it.
pub(crate) fn note_restored(tx: &mut Tx<'_>, node: &NodeId, claim: Claim) -> Result<(), StoreError> {
    let owner = claim.owner.clone();
    write_claim(tx, node, claim)?;
    make_current(tx, &owner, node)
}

/// Gives a machine that has joined again the claims of its former node.
pub(crate) fn inherit(tx: &mut Tx<'_>, node: &NodeId, former: &NodeId) -> Result<(), StoreError> {
    let records = all_on(tx, former);
    records.iter().try_for_each(|record| tx.modify::<ClusterClaim>(&record.id, |record| record.node = node.clone()))
}

/// Drops the claims of a removed node for which nothing would wait.
pub(crate) fn note_node_removal(tx: &mut Tx<'_>, node: &NodeId) -> Result<(), StoreError> {
    let mut records = all_on(tx, node);
    records.retain(|record| record.claim.owner.slot == 0 || !is_current(record));
    records.iter().try_for_each(|record| tx.remove::<ClusterClaim>(&record.id))
}

/// Ends claims on data that is lost, which no node can do. Returns whether there were any.
pub(crate) fn end_lost(
    tx: &mut Tx<'_>,
    is_given_up: impl Fn(&ClusterClaim, &WrittenData) -> bool,
) -> Result<bool, StoreError> {
    let lost: Vec<_> = tx.claims().iter().filter(|record| is_lost(tx, record)).cloned().collect();
    let mut has_ended_any = false;

    for record in lost {
        let mut rest = (*record).clone();
        rest.claim.retain(|data| !is_given_up(&record, data));
        if rest.claim.is_empty() {
            tx.remove::<ClusterClaim>(&record.id)?;
        } else if rest != *record {
            tx.put(rest)?;
        }

        for data in record.claim.all_data().filter(|data| is_given_up(&record, data)) {
            tracing::info!(owner = record.name, source = data.source, "lost data was given up");
            has_ended_any = true;
        }
    }
    Ok(has_ended_any)
}
