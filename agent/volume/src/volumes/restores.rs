//! Puts the restored data of one moment in place as a whole.
//!
//! A journal is written before the first change. While it is unfinished, no container can mount any of that data, and after
//! a power failure it is finished before any starts.

use std::{
    collections::BTreeMap,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use hoist_proto::{
    clock::{Clock, SystemClock},
    spec::{DataKind, DeletionCause, RestoreDestination, VolumeSpec, backup_step::InstalledData},
};
use hoist_toolbox::{AtomicWrite, chain, json};
use rustix::fs::{CWD, RenameFlags};
use serde::{Deserialize, Serialize};

use super::{ANONYMOUS_LABEL, StagingDirectory, VOLUME_DATA_DIR, VolumeStore, new_volume, valid_name, write};
use crate::{Error, host_restore::HostDestination};

const JOURNAL_SUFFIX: &str = ".restore";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Journal {
    Unfinished(Vec<JournalEntry>),
    /// It stays until the leader has heard of it.
    Finished(InstalledData),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct JournalEntry {
    destination: RestoreDestination,
    staged: PathBuf,
    /// That of the staged files' directory, which shows whether a volume has them already.
    inode: u64,
    /// For the name of what is set aside.
    time: String,
}

#[derive(Default)]
pub(super) struct RestoresInProgress {
    /// By the path of the journal.
    unfinished: Mutex<BTreeMap<PathBuf, Vec<JournalEntry>>>,
}

impl Journal {
    fn read(path: &Path) -> Result<Self, Error> {
        Ok(json::from_slice(&fs_err::read(path)?).map_err(std::io::Error::from)?)
    }

    fn write(&self, path: &Path) -> Result<(), Error> {
        Ok(AtomicWrite::PRIVATE.write(path, &serde_json::to_vec(self).map_err(std::io::Error::from)?)?)
    }
}

impl VolumeStore {
    fn unfinished_restores(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Vec<JournalEntry>>> {
        self.inner.restores.unfinished.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn journal_path(&self, id: &str) -> Result<PathBuf, Error> {
        Ok(self.inner.root.join(format!(".{}{JOURNAL_SUFFIX}", valid_name(id)?)))
    }

    /// Fails for a volume or a path that a restore has begun to replace.
    ///
    /// # Errors
    /// [`Error::Restoring`].
    pub fn check_not_restoring(&self, source: &str) -> Result<(), Error> {
        let covers = |entry: &JournalEntry| Path::new(source).starts_with(&entry.destination.source);
        match self.unfinished_restores().iter().find(|(_, entries)| entries.iter().any(covers)) {
            Some((journal, _)) => Err(Error::Restoring { name: source.to_owned(), journal: journal.clone() }),
            None => Ok(()),
        }
    }

    pub(super) fn is_needed_by_restore(&self, staged: &Path) -> bool {
        self.unfinished_restores().values().flatten().any(|entry| entry.staged.file_name() == staged.file_name())
    }

    /// Creates a directory from which files can get to their destination without being copied.
    ///
    /// # Errors
    /// Fails if they could not be installed there.
    pub fn staging_for(&self, destination: &RestoreDestination) -> Result<StagingDirectory, Error> {
        self.check_destination(destination, None)?;
        if destination.kind.is_volume() {
            self.staging()
        } else {
            self.staging_in(HostDestination::of(destination).workplace())
        }
    }

    fn check_destination(&self, destination: &RestoreDestination, staged: Option<&Path>) -> Result<(), Error> {
        let source = &destination.source;
        if !destination.kind.is_volume() {
            self.check_not_restoring(source)?;
            self.check_outside(Path::new(source))?;
            return HostDestination::of(destination).check(destination.may_replace, staged);
        }

        // Its disk may have come or gone since the daemon started.
        self.reload(valid_name(source)?);
        match self.inspect_stored(source) {
            Ok(_) if destination.may_replace => self.check_not_sealed(source),
            Ok(_) | Err(Error::NotFound(_)) => self.check_can_arrive(source),
            Err(error) => Err(error),
        }
    }

    /// Fails for a path of the host that has the volumes in it, and with them its own copy.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn check_outside(&self, path: &Path) -> Result<(), Error> {
        let root = fs_err::canonicalize(&self.inner.root)?;
        if path.canonicalize().is_ok_and(|path| root.starts_with(path)) {
            return Err(Error::Invalid(format!(
                "{} contains Hoist's data root; leave it out with exclude",
                path.display()
            )));
        }
        Ok(())
    }

    /// Installs staged files that are on the disk.
    ///
    /// # Errors
    /// [`Error::InUse`] and [`Error::NotEmpty`], before anything is changed; or those of the disk.
    pub fn install_restored(
        &self,
        id: &str,
        mut restored: Vec<(StagingDirectory, RestoreDestination)>,
    ) -> Result<InstalledData, Error> {
        let journal = self.journal_path(id)?;
        let time = SystemClock.now().strftime("%Y%m%d-%H%M%S").to_string();

        let mut entries = Vec::new();
        for (staging, destination) in &restored {
            self.check_destination(destination, Some(staging.path()))?;
            entries.push(JournalEntry {
                destination: destination.clone(),
                staged: staging.path().to_owned(),
                inode: fs_err::metadata(staging.data())?.ino(),
                time: time.clone(),
            });
        }
        self.begin_journal(&journal, &entries)?;

        let finished = self.finish_journal(&journal, &entries);
        restored.iter_mut().for_each(|(staging, _)| staging.is_kept = finished.is_err());
        finished
    }

    fn begin_journal(&self, journal: &Path, entries: &[JournalEntry]) -> Result<(), Error> {
        let volumes = self.entries();
        for volume in entries.iter().filter_map(|entry| volumes.get(&entry.destination.source)) {
            volume.check_unmounted()?;
        }

        Journal::Unfinished(entries.to_vec()).write(journal)?;
        self.unfinished_restores().insert(journal.to_owned(), entries.to_vec());
        Ok(())
    }

    fn finish_journal(&self, journal: &Path, entries: &[JournalEntry]) -> Result<InstalledData, Error> {
        let mut installed = InstalledData::default();
        for entry in entries {
            if entry.destination.kind.is_volume() {
                installed.in_trash.extend(self.install_volume(entry)?.map(|path| path.display().to_string()));
            } else {
                let destination = HostDestination::of(&entry.destination);
                let aside = destination.aside(&entry.time);
                destination.install(&entry.staged, &aside)?;
                installed.set_aside.extend(aside.exists().then(|| aside.display().to_string()));
            }
            tracing::info!(source = entry.destination.source, "installed restored data");
        }

        let claims = || entries.iter().flat_map(|entry| &entry.destination.claims);
        claims().for_each(|claim| self.add_to_claim(claim));
        installed.claims = claims().filter_map(|claim| self.claim_of(&claim.owner)).collect();

        Journal::Finished(installed.clone()).write(journal)?;
        self.unfinished_restores().remove(journal);
        Ok(installed)
    }

    /// Returns where the replaced files are.
    fn install_volume(&self, entry: &JournalEntry) -> Result<Option<PathBuf>, Error> {
        let destination = &entry.destination;
        let name = &destination.source;
        let staged = entry.staged.join(VOLUME_DATA_DIR);

        let mut volumes = self.entries();
        let Some(volume) = volumes.get_mut(name).map(|present| &mut present.volume) else {
            drop(volumes);
            return self.create_restored(entry).map(|()| None);
        };

        if fs_err::symlink_metadata(&volume.mountpoint)?.ino() != entry.inode {
            let exchanged = rustix::fs::renameat_with(CWD, &staged, CWD, &volume.mountpoint, RenameFlags::EXCHANGE);
            exchanged.map_err(std::io::Error::from)?;
        }
        volume.generation = volume.generation.max(destination.generation);
        write(&self.inner.root.join(name), volume)?;
        fs_err::File::open(self.inner.root.join(name))?.sync_all()?;

        let has_replaced = destination.may_replace && staged.exists();
        let trashed = has_replaced.then(|| self.move_to_trash(&entry.staged, name, DeletionCause::Replaced));
        drop(volumes);

        self.accept_volume(name);
        Ok(trashed.transpose()?.map(|place| place.join(VOLUME_DATA_DIR)))
    }

    fn create_restored(&self, entry: &JournalEntry) -> Result<(), Error> {
        let RestoreDestination { kind, source, generation, labels, .. } = entry.destination.clone();
        fs_err::metadata(entry.staged.join(VOLUME_DATA_DIR))?;

        let mut volume = new_volume(source, VolumeSpec { labels, ..VolumeSpec::default() });
        volume.generation = generation;
        volume.anonymous = kind == DataKind::AnonymousVolume;
        volume.labels.extend(volume.anonymous.then(|| (ANONYMOUS_LABEL.to_owned(), String::new())));
        self.commit_new(&entry.staged, volume)
    }

    /// Returns the result of a restore that has been installed here, if it has.
    pub fn installed_restore(&self, id: &str) -> Option<InstalledData> {
        match Journal::read(&self.journal_path(id).ok()?).ok()? {
            Journal::Finished(installed) => Some(installed),
            Journal::Unfinished(_) => None,
        }
    }

    /// Drops that result.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub fn forget_installed_restore(&self, id: &str) -> Result<(), Error> {
        match self.installed_restore(id) {
            Some(_) => Ok(fs_err::remove_file(self.journal_path(id)?)?),
            None => Ok(()),
        }
    }

    pub(super) fn complete_interrupted_restores(&self) -> Result<(), Error> {
        for file in fs_err::read_dir(&self.inner.root)? {
            let journal = file?.path();
            if !journal.to_string_lossy().ends_with(JOURNAL_SUFFIX) || !journal.is_file() {
                continue;
            }

            let completed = Journal::read(&journal).and_then(|read| {
                let Journal::Unfinished(entries) = read else { return Ok(()) };
                self.unfinished_restores().insert(journal.clone(), entries.clone());
                self.finish_journal(&journal, &entries).map(drop)
            });
            if let Err(error) = completed {
                tracing::error!(journal = %journal.display(), error = chain(&error), "cannot complete a restore");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;

    use super::*;

    fn staged(store: &VolumeStore, kind: DataKind, source: &str) -> (StagingDirectory, RestoreDestination) {
        let destination = RestoreDestination {
            kind,
            source: source.to_owned(),
            may_replace: true,
            generation: 1,
            labels: BTreeMap::new(),
            claims: Vec::new(),
        };
        let staging = store.staging_for(&destination).unwrap();
        fs::create_dir(staging.data()).unwrap();
        fs::write(staging.data().join("rows"), "restored").unwrap();
        (staging, destination)
    }

    #[test]
    fn an_interrupted_restore_cannot_be_mounted_and_the_next_start_completes_it() {
        let root = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(&root.path().join("root")).unwrap();
        let create = |name: &str| store.create(VolumeSpec { name: name.into(), ..VolumeSpec::default() }).unwrap();
        let places = [root.path().join("uploads"), create("tables").mountpoint, create("log").mountpoint];
        for place in &places {
            fs::create_dir_all(place).unwrap();
            fs::write(place.join("rows"), "present").unwrap();
        }

        // A file in the place of the trash ends the restore right after the first volume's exchange.
        let obstacle = root.path().join("root/volumes/.deleted");
        fs::write(&obstacle, "").unwrap();
        let restored = vec![
            staged(&store, DataKind::Directory, places[0].to_str().unwrap()),
            staged(&store, DataKind::Volume, "tables"),
            staged(&store, DataKind::Volume, "log"),
        ];
        store.install_restored("job", restored).unwrap_err();
        assert_matches!(store.mount("log", "container"), Err(Error::Restoring { .. }));

        fs::remove_file(obstacle).unwrap();
        let store = VolumeStore::open(&root.path().join("root")).unwrap();
        let installed = store.installed_restore("job").unwrap();
        let rows = |place: &Path| fs::read_to_string(place.join("rows")).unwrap();
        let replaced: Vec<_> =
            [installed.set_aside, installed.in_trash].concat().iter().map(|place| rows(place.as_ref())).collect();

        assert_eq!(places.map(|place| rows(&place)), ["restored"; 3]);
        assert_eq!(replaced, ["present"; 3]);
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 3, "no staging directory is left");
        store.mount("log", "container").unwrap();
    }

    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<Journal>("restore-journal");
    }
}
