//! What the store knows about backups, and about where a volume is.

use std::collections::BTreeSet;

use hoist_proto::{
    clock::{MAX_CLOCK_CORRECTION, Timestamp},
    id::NodeId,
    protocol::Protocol,
    spec::{
        BackupHistory, BackupPolicy, BackupTarget, ClaimScope, ClusterVolume, DataKind, Node, NodeState, VolumeStep,
    },
};
use hoist_store::Tables;
use jiff::SignedDuration;

use super::{ControlApi, ControlError, VolumeNodes, VolumeWorkError, notifications::change_automation};
use crate::{
    claims,
    placement::{inventory, moves, volumes::noted},
    protocol_version,
    tasks::saturating_add_time,
};

const RETRY_DELAY: SignedDuration = SignedDuration::from_mins(15);
const OVERDUE_AFTER: SignedDuration = SignedDuration::from_hours(12);

/// The state of the backups of a volume that has a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupStatus {
    pub volume: String,
    pub succeeded: Option<Timestamp>,
    /// When its schedule asks for the next one.
    pub due: Option<Timestamp>,
    /// `has failed` or `is overdue`, with the details.
    pub problem: Option<(&'static str, String)>,
}

fn status(volume: &ClusterVolume, history: BackupHistory, now: Timestamp) -> Option<BackupStatus> {
    let policy = BackupPolicy::of_labels(&volume.spec.labels).ok().filter(|policy| policy.to.is_some())?;

    // Nobody knows how long ago a clock that was far ahead has written its time.
    let next_after = |last: Timestamp| {
        let next = policy.next_after(last)?;
        Some(if last > saturating_add_time(now, MAX_CLOCK_CORRECTION) { now } else { next })
    };
    let planned = next_after(history.succeeded.unwrap_or(volume.meta.created));
    let due = match &history.failed {
        Some((at, _)) => next_after(*at).map(|next| next.min(*at + RETRY_DELAY)),
        None => planned,
    };

    let overdue = planned
        .filter(|at| now.duration_since(*at) > OVERDUE_AFTER)
        .map(|at| ("is overdue", format!("it was due at {at}")));
    let problem = history.failed.map(|(_, why)| ("has failed", why)).or(overdue);
    Some(BackupStatus { volume: volume.spec.name.clone(), succeeded: history.succeeded, due, problem })
}

/// Returns the nodes that are away with the copy of a volume that a restore on this node replaces.
fn replaced_by_restore(tables: &Tables, name: &str, node: &NodeId) -> Vec<NodeId> {
    let is_down = |id: &&NodeId| tables.nodes().get(id).is_some_and(|node| node.status.state == NodeState::Down);
    let down = inventory::holders(tables, name).next_back().filter(|holder| *holder != node).filter(is_down);

    let claimed = claims::on_source(tables, name).into_iter().map(|record| &record.node);
    let removed = claimed.filter(|id| tables.nodes().get(id).is_none());
    down.into_iter().chain(removed).cloned().collect::<BTreeSet<_>>().into_iter().collect()
}

impl ControlApi {
    /// Names other data that the services of a volume have on a node, without which they would not start on another one.
    pub fn other_data_of_users(&self, name: &str, node: &NodeId) -> Option<String> {
        self.inner.store.view(|tables| {
            let mut records = claims::on_source(tables, name).into_iter().filter(|record| record.node == *node);
            records.find_map(|record| {
                let service = &record.claim.owner.service_name;
                let scope = ClaimScope::of_service(&tables.services().named(service)?.spec);

                let mut kept = record.claim.data.iter().filter(|data| scope.covers(data));
                let data = kept.find(|data| !data.is_shared && data.kind != DataKind::Volume)?;
                Some(format!("service {service} also has its {data} there"))
            })
        })
    }

    /// Returns the replaced copies whose nodes are back.
    pub fn replaced_copies(&self) -> Vec<(String, NodeId)> {
        self.inner.store.view(|tables| {
            let names = tables.volumes().iter().map(|volume| &volume.spec.name);
            names
                .flat_map(|name| inventory::replaced_copies(tables, name).map(|node| (name.clone(), node.clone())))
                .collect()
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

    /// Returns the state of each volume that has a target and exists on a node.
    pub fn backup_statuses(&self) -> Vec<BackupStatus> {
        let now = self.inner.store.clock().now();
        self.inner.store.view(|tables| {
            let history = |name: &str| {
                tables.automation().and_then(|automation| automation.backups.get(name).cloned()).unwrap_or_default()
            };
            let volumes = tables.volumes().iter().filter(|volume| !volume.nodes.is_empty() && !volume.removing);
            volumes.filter_map(|volume| status(volume, history(&volume.spec.name), now)).collect()
        })
    }

    pub fn backup_policy(&self, volume: &str) -> BackupPolicy {
        self.inner
            .store
            .view(|tables| BackupPolicy::of_labels(&tables.volumes().named(volume)?.spec.labels).ok())
            .unwrap_or_default()
    }

    /// Returns the node with the copy of a volume that tasks use.
    pub fn node_of_volume(&self, name: &str) -> Option<Node> {
        self.inner
            .store
            .view(|tables| Some((**tables.nodes().get(inventory::holders(tables, name).next_back()?)?).clone()))
    }

    /// Returns the targets by name, or the one with this name.
    pub fn backup_targets(&self, only: Option<&str>) -> Result<Vec<(String, BackupTarget)>, ControlError> {
        let all = self.inner.store.view(|tables| Some(tables.automation()?.backup_targets.clone())).unwrap_or_default();
        let found: Vec<_> = all.into_iter().filter(|(name, _)| only.is_none_or(|only| only == name)).collect();
        match only.filter(|_| found.is_empty()) {
            Some(name) => Err(ControlError::NoSuchFile { kind: "backup target", name: name.to_owned() }),
            None => Ok(found),
        }
    }

    /// Adds, replaces or removes a target.
    #[hoist_toolbox::boxed]
    pub async fn set_backup_target(&self, name: &str, target: Option<BackupTarget>) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            protocol_version::require(tx, Protocol::MOVES_AND_BACKUPS, "backing up volumes")
                .map_err(ControlError::Precondition)?;
            change_automation(tx, |automation| match target {
                Some(target) => drop(automation.backup_targets.insert(name.to_owned(), target)),
                None => drop(automation.backup_targets.remove(name)),
            })
        });
        update.await
    }

    /// Stops the services of a volume on a node, until this is called with `None`.
    #[hoist_toolbox::boxed]
    pub async fn stop_for_backup(&self, volume: Option<(&NodeId, &str)>) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            if let Some((node, name)) = volume {
                moves::stop_users(tx, node, &[name.to_owned()])?;
            }
            change_automation(tx, |automation| automation.stopped_for_backup = volume.map(|(_, name)| name.to_owned()))
        });
        update.await
    }

    /// Returns the generation with which a restored copy of a volume outdates all others.
    pub fn next_generation(&self, name: &str) -> u64 {
        let highest = self.inner.store.view(|tables| tables.volumes().named(name)?.generations.values().max().copied());
        highest.unwrap_or_default() + 1
    }

    /// Records that a node has a volume that was restored there, so that tasks go there at once.
    #[hoist_toolbox::boxed]
    pub async fn note_restored_volume(&self, name: &str, node: &NodeId, generation: u64) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            let replaced = replaced_by_restore(tx, name, node);
            let mut volume = match tx.volumes().named(name) {
                Some(volume) => (**volume).clone(),
                None if tx.nodes().len() > 1 => noted(name.to_owned(), None, node),
                None => return Ok(()),
            };
            if !volume.nodes.contains(node) {
                volume.nodes.push(node.clone());
            }
            volume.generations.extend((generation > 0).then(|| (node.clone(), generation)));
            volume.vanished_from = None;
            volume.replaced_on.retain(|other| other != node && !replaced.contains(other));
            volume.replaced_on.extend(replaced.iter().cloned());

            tx.put(volume)?;
            for other in &replaced {
                moves::stop_users(tx, other, &[name.to_owned()])?;
            }
            claims::record::end_lost(tx, |_, data| data.source == name)?;
            Ok(())
        });
        update.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_go_on_after_a_clock_was_far_ahead() {
        let mut volume = noted("data".into(), None, &NodeId::random());
        volume.spec.labels.insert("hoist.backup.to".into(), "disk".into());
        volume.spec.labels.insert("hoist.backup.cron".into(), "0 * * * *".into());
        let hour = |number| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(number);
        let due = |succeeded, failed| status(&volume, BackupHistory { succeeded, failed }, hour(10)).unwrap().due;

        assert_eq!(due(Some(hour(11)), None), Some(hour(12)));
        assert_eq!(due(Some(hour(9000)), None), Some(hour(10)));
        assert_eq!(due(None, Some((hour(9000), "full".into()))), Some(hour(10)));
    }
}
