//! Creates a volume from a copy of a directory.
//!
//! The copy is written to a hidden directory, verified and synced, and gets the volume's name with one rename. So a
//! volume is never incomplete, whenever the copy fails or the machine stops.

use std::{
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

use hoist_proto::{spec::VolumeSpec, unit::format_bytes};

use super::{VOLUME_DATA_DIR, VolumeEntry, VolumeStore, new_volume, valid_name, write};
use crate::{
    COPY_FINGERPRINT_LABEL, CopyProgress, Error, Volume,
    copy::{self, CopyError},
};

/// Room on the disk for a copy that is being made.
#[must_use]
pub struct ReservedSpace<'a> {
    total: &'a AtomicU64,
    bytes: u64,
}

impl Drop for ReservedSpace<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl VolumeStore {
    /// Like [`Self::check_space`], for copies that are made side by side and must not fill the disk together.
    ///
    /// # Errors
    /// [`Error::NoSpace`].
    pub fn reserve_space(&self, name: &str, bytes: u64) -> Result<ReservedSpace<'_>, Error> {
        let total = &self.inner.reserved_bytes;
        let of_others = total.fetch_add(bytes, Ordering::Relaxed);
        let reserved = ReservedSpace { total, bytes };

        check_fits(name, bytes, self.available_space()?.saturating_sub(of_others))?;
        Ok(reserved)
    }

    /// Returns the free space for volumes, in bytes.
    ///
    /// # Errors
    /// Fails if the file system cannot be examined.
    pub fn available_space(&self) -> Result<u64, Error> {
        let stat = rustix::fs::statvfs(&self.inner.root).map_err(std::io::Error::from)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    /// Checks that a copy of a volume fits on the disk.
    ///
    /// # Errors
    /// [`Error::NoSpace`].
    pub fn check_space(&self, name: &str, bytes: u64) -> Result<(), Error> {
        check_fits(name, bytes, self.available_space()?)
    }

    /// Copies the directory `source` into a new volume, or into an existing one that is empty and not mounted.
    ///
    /// # Errors
    /// [`Error::NotEmpty`], [`Error::InUse`], [`Error::NoSpace`] and [`Error::Copy`]; the volumes are then unchanged.
    pub fn import(&self, spec: VolumeSpec, source: &Path, progress: &CopyProgress) -> Result<Volume, Error> {
        let name = valid_name(&spec.name)?.to_owned();
        self.entries().get(&name).map_or(Ok(()), check_fillable)?;
        if fs_err::canonicalize(&self.inner.root)?.starts_with(fs_err::canonicalize(source)?) {
            return Err(Error::Invalid(format!("cannot copy {} into a volume that is inside it", source.display())));
        }
        let summary = copy::measure(source)?;
        self.check_space(&name, summary.bytes)?;
        progress.set_total(summary.bytes);

        let incoming = self.staging()?;
        let staged = incoming.path().join(&name);
        let mut volume = new_volume(name.clone(), spec);
        volume.labels.insert(COPY_FINGERPRINT_LABEL.to_owned(), summary.fingerprint());
        volume.mountpoint = self.inner.root.join(&name).join(VOLUME_DATA_DIR);
        write(&staged, &volume)?;
        let data = staged.join(VOLUME_DATA_DIR);
        copy::copy_tree(source, &data, progress)?;
        verify_and_sync(source, &data, progress)?;
        progress.check()?;
        self.commit(&staged, volume)
    }

    /// Gives a complete copy its name. Services that have waited for a volume of that name take this one.
    pub(super) fn commit(&self, staged: &Path, volume: Volume) -> Result<Volume, Error> {
        let volume = self.rename_staged(staged, volume)?;
        self.accept_volume(&volume.name);
        Ok(volume)
    }

    fn rename_staged(&self, staged: &Path, volume: Volume) -> Result<Volume, Error> {
        let dir = self.inner.root.join(&volume.name);
        let mut entries = self.entries();
        if let Some(entry) = entries.get_mut(&volume.name) {
            check_fillable(entry)?;
            // The kernel only replaces a directory that is empty.
            fs_err::rename(staged.join(VOLUME_DATA_DIR), &entry.volume.mountpoint)?;
            fs_err::File::open(&dir)?.sync_all()?;
            entry.volume.labels.remove(COPY_FINGERPRINT_LABEL);
            entry.volume.labels.extend(volume.labels.into_iter().filter(|(label, _)| label == COPY_FINGERPRINT_LABEL));
            entry.volume.generation = volume.generation;
            write(&dir, &entry.volume)?;
            return Ok(entry.seen());
        }
        fs_err::rename(staged, &dir)?;
        let entry = VolumeEntry::new(volume.clone());
        entries.insert(volume.name.clone(), entry);
        fs_err::File::open(&self.inner.root)?.sync_all()?;
        Ok(volume)
    }
}

fn check_fits(name: &str, bytes: u64, available: u64) -> Result<(), Error> {
    if bytes <= available {
        return Ok(());
    }
    Err(Error::NoSpace { name: name.to_owned(), needed: format_bytes(bytes), available: format_bytes(available) })
}

pub(super) fn check_fillable(entry: &VolumeEntry) -> Result<(), Error> {
    let name = entry.volume.name.clone();
    // A volume with options keeps its data elsewhere.
    if !entry.volume.options.is_empty() || fs_err::read_dir(&entry.volume.mountpoint)?.next().is_some() {
        return Err(Error::NotEmpty(name));
    }
    entry.check_unmounted()
}

/// Does both at once, because one waits for the disk and the other reads from the page cache.
fn verify_and_sync(source: &Path, data: &Path, progress: &CopyProgress) -> Result<(), Error> {
    let dir = fs_err::File::open(data)?;
    let mut verified = Err(CopyError::Cancelled);
    let synced = std::thread::scope(|scope| {
        scope.spawn(|| verified = copy::verify_tree(source, data, progress));
        rustix::fs::syncfs(dir.file())
    });
    verified?;
    synced.map_err(|error| CopyError::Io {
        action: "sync the copy of",
        path: source.to_owned(),
        source: error.into(),
    })?;
    Ok(())
}
