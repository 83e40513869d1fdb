//! The only code that deletes the files of volumes; `tests/repository/deletion.rs` keeps it so.

use std::{io, path::Path, sync::atomic::Ordering};

use hoist_proto::{
    id::ContainerId,
    spec::{ClaimHolders, DeletionCause},
};

use super::{REMOVED_SUFFIX, VolumeStore, has_label, timeline::deletion_entry};
use crate::{Error, PruneOptions, PruneReport, local};

impl VolumeStore {
    /// Deletes a volume now, or refuses to. Those of `down --volumes` go to the trash. The claims on it end, also if the
    /// volume was missing.
    ///
    /// # Errors
    /// [`Error::InUse`] names the containers, and [`Error::Claimed`] one of the `holders` that has written to it.
    pub fn delete(&self, name: &str, cause: DeletionCause, holders: &ClaimHolders) -> Result<(), Error> {
        let mut entries = self.entries();
        if let Some(entry) = entries.get(name).filter(|entry| !entry.users.is_empty()) {
            let users = entry.users.iter().map(|id| id.get(..12).unwrap_or(id).to_owned()).collect();
            return Err(Error::InUse { name: name.into(), users });
        }
        if let Some(service) = self.holder_of(name, cause, holders) {
            return Err(Error::Claimed { name: name.into(), service });
        }

        let end_claims =
            || self.end_claims("its volume was deleted", |_, data| data.kind.is_volume() && data.source == name);
        let Some(entry) = entries.get(name) else {
            drop(entries);
            return if end_claims().is_empty() { Err(Error::NotFound(name.into())) } else { Ok(()) };
        };
        self.check_not_sealed(name)?;
        local::unmount(&entry.volume.mountpoint)?;

        let dir = self.inner.root.join(name);
        let is_undoable = cause == DeletionCause::Down
            && entry.volume.options.is_empty()
            && self.inner.keeps_deleted.load(Ordering::Relaxed);
        // A full disk may have no room for the trash, and is a reason to delete.
        let is_in_trash = is_undoable && self.move_to_trash(&dir, name, cause).is_ok();
        // Rename it first, so that a crash in between does not leave a volume that has lost some of its files.
        let doomed = self.doomed_path();
        if !is_in_trash {
            fs_err::rename(&dir, &doomed)?;
        }
        // The API records `volume rm` with its user.
        if !is_in_trash && cause != DeletionCause::Removal {
            deletion_entry(name, Some(&entry.volume), "was deleted").because(cause.to_string()).record();
        }
        entries.remove(name);
        drop(entries);

        tracing::info!(volume = name, %cause, is_in_trash, "deleted a volume");
        end_claims();
        if cause != DeletionCause::Container {
            fs_err::File::open(&self.inner.root)?.sync_all()?;
        }
        if !is_in_trash {
            erase(&doomed)?;
        }
        Ok(())
    }

    /// Returns the name of a service whose claim protects a volume.
    ///
    /// A prune also keeps the volumes that the service had before, as after a typing error: a rollback returns to them.
    fn holder_of(&self, name: &str, cause: DeletionCause, holders: &ClaimHolders) -> Option<String> {
        self.inner.ledger.with_source(name).into_iter().find_map(|entry| {
            let claim = &entry.claim;
            let earlier = claim.earlier.iter().filter(|data| cause == DeletionCause::Prune && data.kind.is_volume());
            let is_held =
                claim.data.iter().chain(earlier).any(|data| data.source == name && holders.holds(claim, data));
            is_held.then(|| claim.owner.service_name.clone())
        })
    }

    /// Returns a new path, which the next daemon removes if this one does not.
    pub(super) fn doomed_path(&self) -> std::path::PathBuf {
        self.inner.root.join(format!(".{}{REMOVED_SUFFIX}", ContainerId::random().short()))
    }

    /// Deletes the volumes that nothing uses or claims. Without a filter of labels, it also empties the trash.
    ///
    /// # Errors
    /// Reports the first volume that cannot be removed.
    pub fn prune(&self, options: &PruneOptions) -> Result<PruneReport, Error> {
        let mut report = PruneReport::default();
        let unused = self.list().into_iter().filter(|volume| {
            let has = |label: &String| has_label(&volume.labels, label);
            volume.users.is_empty()
                && !options.keep.contains(&volume.name)
                && (options.all || volume.anonymous)
                && options.labels.iter().all(has)
                && !options.without_labels.iter().any(has)
        });

        for volume in unused {
            let is_held = self.holder_of(&volume.name, DeletionCause::Prune, &options.holders).is_some();
            let size = if is_held { 0 } else { self.size(&volume.name).unwrap_or(0) };
            match self.delete(&volume.name, DeletionCause::Prune, &options.holders) {
                Ok(()) => {
                    report.reclaimed += size;
                    report.removed.push(volume.name);
                }
                Err(Error::Claimed { name, service }) => drop(report.claimed.insert(name, service)),
                // A container has started to use it meanwhile, or another call has removed it.
                Err(Error::InUse { .. } | Error::NotFound(_) | Error::Sealed { .. }) => {}
                Err(error) => return Err(error),
            }
        }

        if options.labels.is_empty() && options.without_labels.is_empty() {
            report.reclaimed += self.empty_trash()?;
        }
        Ok(report)
    }
}

/// Removes a directory below `volumes/` that is no volume: one that was deleted, or a copy that was never used.
pub(super) fn erase(dir: &Path) -> io::Result<()> {
    fs_err::remove_dir_all(dir)
}
