//! Creates a volume from a copy of a directory.
//!
//! The copy is written to a hidden directory, verified and synced, and gets the volume's name with one rename. So a
//! volume is never incomplete, whenever the copy fails or the machine stops.

use std::{
    collections::BTreeSet,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use hoist_proto::{id::ContainerId, spec::VolumeSpec, unit::format_bytes};

use super::{INCOMING_SUFFIX, VOLUME_DATA_DIR, VolumeEntry, VolumeStore, new_volume, valid_name, write};
use crate::{
    COPY_FINGERPRINT_LABEL, CopyProgress, Error, Volume,
    copy::{self, CopyError},
};

/// The directory of an unfinished copy. Dropping it removes what is still there.
struct IncomingDirectory(PathBuf);

impl Drop for IncomingDirectory {
    fn drop(&mut self) {
        // If this fails, the next start of the daemon removes it.
        let _ = fs_err::remove_dir_all(&self.0);
    }
}

impl VolumeStore {
    /// Returns the free space for volumes, in bytes.
    ///
    /// # Errors
    /// Fails if the file system cannot be examined.
    pub fn available_space(&self) -> Result<u64, Error> {
        let stat = rustix::fs::statvfs(&self.inner.root).map_err(std::io::Error::from)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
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
        let (summary, available) = (copy::measure(source)?, self.available_space()?);
        if summary.bytes > available {
            return Err(Error::NoSpace {
                name,
                needed: format_bytes(summary.bytes),
                available: format_bytes(available),
            });
        }
        progress.set_total(summary.bytes);

        let incoming = self.inner.root.join(format!(".{}{INCOMING_SUFFIX}", ContainerId::random().short()));
        std::fs::DirBuilder::new().mode(0o700).create(&incoming)?;
        let incoming = IncomingDirectory(incoming);
        let staged = incoming.0.join(&name);
        let mut volume = new_volume(name.clone(), spec);
        volume.labels.insert(COPY_FINGERPRINT_LABEL.to_owned(), summary.fingerprint());
        volume.mountpoint = self.inner.root.join(&name).join(VOLUME_DATA_DIR);
        write(&staged, &volume)?;
        let data = staged.join(VOLUME_DATA_DIR);
        copy::copy_tree(source, &data, progress)?;
        verify_and_sync(source, &data, progress)?;
        progress.check()?;
        self.commit(&staged, volume, summary.fingerprint())
    }

    /// Gives a complete copy its name.
    fn commit(&self, staged: &Path, volume: Volume, fingerprint: String) -> Result<Volume, Error> {
        let dir = self.inner.root.join(&volume.name);
        let mut entries = self.entries();
        if let Some(entry) = entries.get_mut(&volume.name) {
            check_fillable(entry)?;
            // The kernel only replaces a directory that is empty.
            fs_err::rename(staged.join(VOLUME_DATA_DIR), &entry.volume.mountpoint)?;
            fs_err::File::open(&dir)?.sync_all()?;
            entry.volume.labels.insert(COPY_FINGERPRINT_LABEL.to_owned(), fingerprint);
            write(&dir, &entry.volume)?;
            return Ok(entry.seen());
        }
        fs_err::rename(staged, &dir)?;
        let entry = VolumeEntry { volume: volume.clone(), users: BTreeSet::new(), running: BTreeSet::new() };
        entries.insert(volume.name.clone(), entry);
        fs_err::File::open(&self.inner.root)?.sync_all()?;
        Ok(volume)
    }
}

fn check_fillable(entry: &VolumeEntry) -> Result<(), Error> {
    let name = entry.volume.name.clone();
    // A volume with options keeps its data elsewhere.
    if !entry.volume.options.is_empty() || fs_err::read_dir(&entry.volume.mountpoint)?.next().is_some() {
        return Err(Error::NotEmpty(name));
    }
    if !entry.running.is_empty() {
        let users = entry.running.iter().map(|id| id.get(..12).unwrap_or(id).to_owned()).collect();
        return Err(Error::InUse { name, users });
    }
    Ok(())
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
