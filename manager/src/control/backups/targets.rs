//! The targets that the cluster knows.

use std::path::Path;

use hoist_proto::{protocol::Protocol, spec::BackupTarget};
use hoist_store::Tables;

use super::jobs;
use crate::{
    backup_reports::{self, ReportTopic},
    control::{ControlApi, ControlError, notifications::change_automation},
    protocol_version,
};

pub(super) fn names(tables: &Tables) -> impl Iterator<Item = &String> {
    tables.automation().into_iter().flat_map(|automation| automation.backup_targets.keys())
}

pub(super) fn find<'a>(tables: &'a Tables, name: &str) -> Result<&'a BackupTarget, ControlError> {
    let found = tables.automation().and_then(|automation| automation.backup_targets.get(name));
    found.ok_or_else(|| ControlError::NoSuchFile { kind: "backup target", name: name.to_owned() })
}

/// Returns a target in a directory. A backup of that would hold all earlier ones, and a restore would remove later ones.
pub(super) fn inside<'a>(tables: &'a Tables, directory: &str) -> Option<&'a String> {
    let mut all = tables.automation()?.backup_targets.iter();
    all.find(|(_, target)| Path::new(&target.address).starts_with(directory)).map(|(name, _)| name)
}

impl ControlApi {
    /// Returns the targets with their names.
    pub fn backup_targets(&self) -> Vec<(String, BackupTarget)> {
        let all = self.inner.store.view(|tables| Some(tables.automation()?.backup_targets.clone()));
        all.into_iter().flatten().collect()
    }

    pub fn backup_target(&self, name: &str) -> Result<BackupTarget, ControlError> {
        self.inner.store.view(|tables| find(tables, name).cloned())
    }

    /// Adds a target, or gives one new credentials.
    #[hoist_toolbox::boxed]
    pub async fn set_backup_target(&self, name: &str, target: BackupTarget) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            protocol_version::require(tx, Protocol::MOVES_AND_BACKUPS, "backing up volumes")
                .map_err(ControlError::Precondition)?;
            change_automation(tx, |automation| drop(automation.backup_targets.insert(name.to_owned(), target)))
        });
        update.await
    }

    /// Forgets a target, and cancels its jobs.
    #[hoist_toolbox::boxed]
    pub async fn remove_backup_target(&self, name: &str) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            find(tx, name)?;
            jobs::cancel_all(tx, "its target was removed", |job| job.targets.iter().any(|target| target == name))?;
            backup_reports::remove(tx, ReportTopic::Check, name)?;
            backup_reports::remove(tx, ReportTopic::Thinning, name)?;
            change_automation(tx, |automation| drop(automation.backup_targets.remove(name)))
        });
        update.await
    }
}
