//! What the store knows about backups, and about where a volume is.

use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    protocol::Protocol,
    spec::{BackupHistory, BackupPolicy, BackupTarget, ClusterVolume, Node},
};
use jiff::SignedDuration;

use super::{ControlApi, ControlError, notifications::change_automation};
use crate::{
    placement::{inventory, moves, volumes::noted},
    protocol_version,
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
    let planned = policy.next_after(history.succeeded.unwrap_or(volume.meta.created));
    let due = match &history.failed {
        Some((at, _)) => policy.next_after(*at).map(|next| next.min(*at + RETRY_DELAY)),
        None => planned,
    };
    let overdue = planned
        .filter(|at| now.duration_since(*at) > OVERDUE_AFTER)
        .map(|at| ("is overdue", format!("it was due at {at}")));
    let problem = history.failed.map(|(_, why)| ("has failed", why)).or(overdue);
    Some(BackupStatus { volume: volume.spec.name.clone(), succeeded: history.succeeded, due, problem })
}

impl ControlApi {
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

    /// Records that a node has a volume that was restored there, so that tasks go there at once.
    #[hoist_toolbox::boxed]
    pub async fn note_restored_volume(&self, name: &str, node: &NodeId) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| match tx.volumes().named(name).cloned() {
            Some(volume) if volume.nodes.contains(node) => Ok(()),
            Some(volume) => Ok(tx.modify::<ClusterVolume>(&volume.id, |volume| volume.nodes.push(node.clone()))?),
            None if tx.nodes().len() > 1 => Ok(tx.put(noted(name.to_owned(), None, node))?),
            None => Ok(()),
        });
        update.await
    }
}
