//! The volumes of `down --volumes`, and the copies that others have replaced. They can be brought back for a day, as long
//! as the disk has room for them.

use std::{
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::{PoisonError, atomic::Ordering},
    time::Duration,
};

use hoist_proto::{
    clock::{Clock, SystemClock, Timestamp},
    spec::{Claim, DataKind, DeletedVolume, DeletionCause, VolumeSpec},
};
use hoist_toolbox::{CleanUp, json};
use rustix::fs::{CWD, RenameFlags};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{
    ANONYMOUS_LABEL, VOLUME_DATA_DIR, VolumeEntry, VolumeStore, deletion::erase, disk_usage, moves::SEAL_FILE,
    new_volume, read_record, timeline::deletion_entry, valid_name, write,
};
use crate::{Error, Volume};

/// Each directory in it is named after the time of deletion in milliseconds, and its volume.
const TRASH_DIR: &str = ".deleted";
/// The trash of releases before 0.5.0, with the same layout.
const EARLIER_TRASH_DIR: &str = ".replaced";
const NOTE_FILE: &str = "deletion.json";

const KEPT_FOR: Duration = Duration::from_hours(24);
/// The trash takes at most this part of the disk, unless its latest deletion alone takes more.
const MAX_PERCENT_OF_DISK: u64 = 25;
/// Entries that are this close together count as one deletion, such as the volumes of one `down` or restore.
const ONE_DELETION: Duration = Duration::from_mins(1);
/// The disk is low if less than both of these is free.
const LOW_PERCENT: u64 = 10;
const LOW_BYTES: u64 = 5_000_000_000;

/// What is known about a deletion. The copies of earlier releases have no note.
#[derive(Debug, Serialize, Deserialize)]
struct DeletionNote {
    name: String,
    cause: DeletionCause,
    /// Only a claim says whose an anonymous volume is.
    claims: Vec<Claim>,
}

struct TrashEntry {
    dir: PathBuf,
    id: String,
    deleted: Timestamp,
    note: DeletionNote,
}

impl TrashEntry {
    fn read(dir: PathBuf) -> Option<Self> {
        let file_name = dir.file_name()?.to_str()?;
        let (millis, name) = file_name.split_once('-')?;
        let deleted = Timestamp::from_millisecond(millis.parse().ok()?).ok()?;
        let id = hoist_toolbox::hex(&Sha256::digest(file_name)[..6]);

        let note = std::fs::read(dir.join(NOTE_FILE)).ok().and_then(|bytes| json::from_slice(&bytes).ok());
        let note = note.unwrap_or_else(|| DeletionNote {
            name: name.to_owned(),
            cause: DeletionCause::Replaced,
            claims: Vec::new(),
        });
        Some(Self { dir, id, deleted, note })
    }
}

#[derive(Debug, Clone, Copy)]
struct DiskSpace {
    total: u64,
    free: u64,
}

impl DiskSpace {
    fn is_low(self) -> bool {
        self.free < LOW_BYTES.min(self.total / 100 * LOW_PERCENT)
    }

    /// Returns why the oldest entry of a trash with this many bytes has to go. Its share of the disk never costs a user
    /// the deletion that they are most likely to undo.
    fn why_too_full(self, trash: u64, is_latest_deletion: bool) -> Option<&'static str> {
        if self.is_low() {
            Some("the disk is low")
        } else if trash > self.total / 100 * MAX_PERCENT_OF_DISK && !is_latest_deletion {
            Some("deleted volumes take too much of the disk")
        } else {
            None
        }
    }
}

impl VolumeStore {
    /// Sets whether the volumes of `down --volumes` go to the trash.
    pub fn set_keeps_deleted(&self, keeps: bool) {
        self.inner.keeps_deleted.store(keeps, Ordering::Relaxed);
    }

    /// Completes when something has gone to the trash since the last call. There can be only one caller.
    pub async fn trash_filled(&self) {
        self.inner.trash_filled.notified().await;
    }

    /// Moves a directory with a volume's files to the trash, and returns where it is. The caller holds the entries' lock.
    pub(super) fn move_to_trash(&self, dir: &Path, name: &str, cause: DeletionCause) -> Result<PathBuf, Error> {
        self.add_missing_record(dir, name).or_warn("note the labels of a deleted volume", name);

        let trash = self.inner.root.join(TRASH_DIR);
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&trash)?;
        let place = trash.join(format!("{}-{name:.200}", SystemClock.now().as_millisecond()));
        fs_err::rename(dir, &place)?;

        let keeps_claims = cause == DeletionCause::Down || read_record(&place).is_some_and(|volume| volume.anonymous);
        let mut claims = if keeps_claims { self.claims_on(&[name.to_owned()]) } else { Vec::new() };
        claims.retain(|claim| claim.all_data().any(|data| data.kind == DataKind::AnonymousVolume));
        let note = serde_json::to_vec(&DeletionNote { name: name.to_owned(), cause, claims });
        if let Err(error) = note
            .map_err(Into::into)
            .and_then(|note| hoist_toolbox::AtomicWrite::PRIVATE.write(&place.join(NOTE_FILE), &note))
        {
            tracing::warn!(volume = name, %error, "cannot note why a volume was deleted");
        }

        let what =
            if cause == DeletionCause::Replaced { "left its old copy in the trash" } else { "went to the trash" };
        deletion_entry(name, read_record(&place).as_ref(), what).because(cause.to_string()).record();
        self.inner.trash_filled.notify_one();
        Ok(place)
    }

    /// Gives files that were exchanged out of a volume that volume's record, which says whose they are.
    fn add_missing_record(&self, dir: &Path, name: &str) -> std::io::Result<()> {
        match read_record(&self.inner.root.join(name)) {
            Some(volume) if read_record(dir).is_none() => write(dir, &volume),
            _ => Ok(()),
        }
    }

    /// Returns the trash, the oldest first.
    fn trash(&self) -> Vec<TrashEntry> {
        let places = [TRASH_DIR, EARLIER_TRASH_DIR].map(|name| self.inner.root.join(name));
        let dirs = places.iter().filter_map(|place| std::fs::read_dir(place).ok()).flatten().flatten();

        let mut entries: Vec<TrashEntry> = dirs.filter_map(|dir| TrashEntry::read(dir.path())).collect();
        entries.sort_by_key(|entry| entry.deleted);
        entries
    }

    /// Measures an entry only once, because it never changes.
    fn size_in_trash(&self, entry: &TrashEntry) -> u64 {
        let sizes = || self.inner.trash_sizes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(bytes) = sizes().get(&entry.id) {
            return *bytes;
        }

        // A restore exchanges the files of its entry while it holds this lock.
        drop(self.entries());
        let bytes = disk_usage(&entry.dir.join(VOLUME_DATA_DIR)).unwrap_or(0);
        sizes().insert(entry.id.clone(), bytes);
        bytes
    }

    /// Returns the volumes in the trash, the latest first.
    pub fn deleted(&self) -> Vec<DeletedVolume> {
        let describe = |entry: TrashEntry| DeletedVolume {
            bytes: self.size_in_trash(&entry),
            is_anonymous: read_record(&entry.dir).is_some_and(|volume| volume.anonymous),
            service: entry.note.claims.first().map(|claim| claim.owner.service_name.clone()),
            project: read_record(&entry.dir)
                .and_then(|volume| volume.labels.get(hoist_proto::label::PROJECT).cloned())
                .or_else(|| entry.note.claims.first()?.project.clone()),
            id: entry.id,
            name: entry.note.name,
            cause: entry.note.cause,
            deleted: entry.deleted,
            node_name: String::new(),
        };
        self.trash().into_iter().rev().map(describe).collect()
    }

    /// Brings back the latest deleted volume with this name or id, optionally with a new name and new labels.
    ///
    /// # Errors
    /// [`Error::NotDeleted`], [`Error::NameTaken`] and [`Error::Superseded`].
    pub fn undelete(&self, wanted: &str, renamed: Option<VolumeSpec>) -> Result<Volume, Error> {
        let mut entries = self.entries();
        let TrashEntry { dir, note, .. } = self.latest_deleted(wanted)?;
        let spec = renamed.unwrap_or_else(|| VolumeSpec { name: note.name.clone(), ..VolumeSpec::default() });
        let name = valid_name(&spec.name)?;
        if entries.contains_key(name) {
            return Err(Error::NameTaken(name.to_owned()));
        }

        // Under another name it is a plain volume: no service's, and no copy that competes with the original.
        let is_same = name == note.name;
        let claims = if is_same { note.claims } else { Vec::new() };
        claims.iter().try_for_each(|claim| self.check_not_superseded(claim))?;

        let recorded = read_record(&dir).filter(|_| is_same);
        let mut volume = recorded.unwrap_or_else(|| new_volume(name.to_owned(), spec.clone()));
        volume.anonymous = volume.labels.contains_key(ANONYMOUS_LABEL);
        volume.mountpoint = self.inner.root.join(name).join(VOLUME_DATA_DIR);
        write(&dir, &volume)?;

        let place = self.inner.root.join(name);
        fs_err::rename(&dir, &place)?;
        for leftover in [NOTE_FILE, SEAL_FILE] {
            let _ = std::fs::remove_file(place.join(leftover));
        }
        entries.insert(name.to_owned(), VolumeEntry::new(volume.clone()));
        drop(entries);
        fs_err::File::open(&self.inner.root)?.sync_all()?;

        tracing::info!(volume = name, "brought a deleted volume back");
        self.accept_volume(name);
        for claim in &claims {
            self.add_to_claim(claim);
        }
        Ok(volume)
    }

    /// Exchanges the files of the latest deleted volume with this name or id for those of the volume that has its name now.
    /// The volume keeps its containers, and the files that it had are in the trash afterwards.
    ///
    /// # Errors
    /// [`Error::NotDeleted`], [`Error::InUse`], and [`Error::Invalid`] if there is no such volume to take the files, or if
    /// the trash would drop its present files at once.
    pub fn undelete_in_place(&self, wanted: &str) -> Result<Volume, Error> {
        // Measuring takes long, and must not hold up other volumes.
        let space = self.space_without_others(&self.latest_deleted(wanted)?)?;

        let entries = self.entries();
        let deleted = self.latest_deleted(wanted)?;
        let name = &deleted.note.name;
        let refusal = |why: &str| Error::Invalid(format!("cannot replace volume {name}: {why}; use --as instead"));

        let present = entries.get(name).ok_or_else(|| refusal("it is on another node than the deleted one"))?;
        let project_of = |volume: &Volume| volume.labels.get(hoist_proto::label::PROJECT).cloned();
        if read_record(&deleted.dir).is_some_and(|earlier| project_of(&earlier) != project_of(&present.volume)) {
            return Err(refusal("the deleted one belongs to another project"));
        }
        if !present.volume.options.is_empty() {
            return Err(refusal("its driver_opts keep its files elsewhere"));
        }
        present.check_unmounted()?;
        self.check_not_sealed(name)?;
        if space.is_low() {
            return Err(refusal("the trash could not keep its present files, because the disk is low"));
        }

        // After `down`, an anonymous volume has to be given back to its service as well.
        let is_claimed = !self.claims_on(std::slice::from_ref(name)).is_empty();
        let claims = if is_claimed { &[] } else { deleted.note.claims.as_slice() };
        claims.iter().try_for_each(|claim| self.check_not_superseded(claim))?;

        let files = deleted.dir.join(VOLUME_DATA_DIR);
        rustix::fs::renameat_with(CWD, &files, CWD, &present.volume.mountpoint, RenameFlags::EXCHANGE)
            .map_err(std::io::Error::from)?;
        fs_err::File::open(self.inner.root.join(name))?.sync_all()?;
        tracing::info!(volume = name, "put the files of a deleted volume in the place of the present ones");

        // These files get a day of their own.
        self.inner.trash_sizes.lock().unwrap_or_else(PoisonError::into_inner).remove(&deleted.id);
        self.move_to_trash(&deleted.dir, name, DeletionCause::Replaced)?;
        let volume = present.volume.clone();
        drop(entries);

        claims.iter().for_each(|claim| self.add_to_claim(claim));
        Ok(volume)
    }

    /// Returns the disk's space once all entries but this one have been dropped. An exchange with it takes no space.
    fn space_without_others(&self, kept: &TrashEntry) -> Result<DiskSpace, Error> {
        let others = self.trash().into_iter().filter(|entry| entry.id != kept.id);
        let freed: u64 = others.map(|entry| self.size_in_trash(&entry)).sum();

        let space = self.disk_space()?;
        Ok(DiskSpace { free: space.free + freed, ..space })
    }

    fn disk_space(&self) -> Result<DiskSpace, Error> {
        let disk = rustix::fs::statvfs(&self.inner.root).map_err(std::io::Error::from)?;
        Ok(DiskSpace { total: disk.f_blocks * disk.f_frsize, free: disk.f_bavail * disk.f_frsize })
    }

    fn latest_deleted(&self, wanted: &str) -> Result<TrashEntry, Error> {
        let found = self.trash().into_iter().rfind(|entry| entry.id == wanted || entry.note.name == wanted);
        found.ok_or_else(|| Error::NotDeleted(wanted.to_owned()))
    }

    fn check_not_superseded(&self, deleted: &Claim) -> Result<(), Error> {
        let Some(now) = self.claim_of(&deleted.owner) else { return Ok(()) };
        match now.all_data().find(|new| deleted.all_data().any(|old| new.replaces(old))) {
            Some(new) => Err(Error::Superseded { service: now.owner.service_name.clone(), target: new.target.clone() }),
            None => Ok(()),
        }
    }

    /// Drops what is older than a day, and then the oldest entries while the disk needs the space. Returns whether any
    /// are left.
    ///
    /// # Errors
    /// Fails if the disk cannot be examined, or an entry cannot be removed.
    pub fn sweep_trash(&self) -> Result<bool, Error> {
        let entries = self.trash();
        let mut trash: u64 = entries.iter().map(|entry| self.size_in_trash(entry)).sum();
        let Some(latest) = entries.last().map(|entry| entry.deleted) else { return Ok(false) };

        for entry in entries {
            let age_at = |time: Timestamp| Duration::try_from(time.duration_since(entry.deleted)).unwrap_or_default();
            let why_too_full = self.disk_space()?.why_too_full(trash, age_at(latest) < ONE_DELETION);
            let has_expired = age_at(SystemClock.now()) >= KEPT_FOR;

            let Some(why) = has_expired.then_some("a day has passed").or(why_too_full) else {
                return Ok(true);
            };
            trash = trash.saturating_sub(self.drop_from_trash(&entry, why)?);
        }
        Ok(false)
    }

    /// Returns the number of bytes that this has freed.
    pub(super) fn empty_trash(&self) -> Result<u64, Error> {
        self.trash().iter().map(|entry| self.drop_from_trash(entry, "volumes are pruned")).sum()
    }

    fn drop_from_trash(&self, entry: &TrashEntry, why: &str) -> Result<u64, Error> {
        let bytes = self.size_in_trash(entry);
        self.inner.trash_sizes.lock().unwrap_or_else(PoisonError::into_inner).remove(&entry.id);

        let doomed = self.doomed_path();
        let renamed = {
            let _not_being_undeleted = self.entries();
            fs_err::rename(&entry.dir, &doomed)
        };
        match renamed {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(0),
            renamed => renamed?,
        }

        deletion_entry(&entry.note.name, read_record(&doomed).as_ref(), "was dropped from the trash")
            .because(why)
            .record();
        erase(&doomed)?;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;

    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<DeletionNote>("deletion-note");
    }

    #[test]
    fn the_trash_gives_way_when_the_disk_is_low_or_it_has_more_than_its_share() {
        let is_too_full = |free, trash| DiskSpace { total: 100 * GB, free }.why_too_full(trash, false).is_some();

        assert!(!is_too_full(6 * GB, 25 * GB));
        assert!(is_too_full(4 * GB, GB));
        assert!(is_too_full(60 * GB, 26 * GB));
    }

    #[test]
    fn the_latest_deletion_gives_way_only_to_a_low_disk() {
        let is_dropped = |free| DiskSpace { total: 100 * GB, free }.why_too_full(40 * GB, true).is_some();

        assert!(!is_dropped(6 * GB));
        assert!(is_dropped(4 * GB));
    }

    #[test]
    fn copies_of_earlier_releases_are_listed_and_dropped_after_a_day() {
        let root = tempfile::tempdir().unwrap();
        let now = SystemClock.now().as_millisecond();
        for (name, hours) in [("old", 25), ("recent", 1)] {
            let copy = format!("volumes/.replaced/{}-{name}/_data", now - hours * 3_600_000);
            std::fs::create_dir_all(root.path().join(copy)).unwrap();
        }
        let store = VolumeStore::open(root.path()).unwrap();
        let names = || store.deleted().into_iter().map(|volume| volume.name).collect::<Vec<_>>();
        assert_eq!(names(), ["recent", "old"]);

        store.undelete("recent", Some(VolumeSpec { name: "back".into(), ..VolumeSpec::default() })).unwrap();
        assert!(!store.sweep_trash().unwrap());
        assert_eq!((names().len(), store.list().len()), (0, 1));
    }
}
