//! Copies of volumes from before an update, which take their place again if it fails. Both steps can be repeated, also
//! after a power failure.

use std::{os::unix::fs::MetadataExt, path::PathBuf};

use hoist_proto::spec::DeletionCause;
use rustix::fs::{CWD, RenameFlags};

use super::{VOLUME_DATA_DIR, VolumeStore, valid_name};
use crate::{CopyProgress, Error, copy_tree, measure};

const CHECKPOINT_SUFFIX: &str = ".checkpoint";
/// The file with the inode number of the copy's directory, which shows whether that has been exchanged already.
const INODE_FILE: &str = "inode";

impl VolumeStore {
    fn checkpoint_path(&self, id: &str) -> Result<PathBuf, Error> {
        Ok(self.inner.root.join(format!(".{}{CHECKPOINT_SUFFIX}", valid_name(id)?)))
    }

    /// Copies those of the volumes that exist.
    ///
    /// # Errors
    /// [`Error::InUse`] and [`Error::NoSpace`].
    pub fn save_checkpoint(&self, id: &str, names: &[String]) -> Result<(), Error> {
        let saved = self.checkpoint_path(id)?;
        if saved.exists() {
            return Ok(());
        }
        let staging = self.staging()?;
        for name in names {
            let source = match self.entries().get(name) {
                Some(entry) => entry.check_unmounted().map(|()| entry.volume.mountpoint.clone())?,
                None => continue,
            };
            if !staging.can_clone() {
                self.check_space(name, measure(&source)?.bytes)?;
            }
            let data = staging.path().join(name).join(VOLUME_DATA_DIR);
            fs_err::create_dir_all(&data)?;
            copy_tree(&source, &data, &CopyProgress::default())?;
            fs_err::write(data.with_file_name(INODE_FILE), fs_err::metadata(&data)?.ino().to_string())?;
        }
        let root = fs_err::File::open(&self.inner.root)?;
        rustix::fs::syncfs(root.file()).map_err(std::io::Error::from)?;
        fs_err::rename(staging.path(), saved)?;
        Ok(root.sync_all()?)
    }

    /// Exchanges the volumes' files with the copies if `restores`. Whichever are not in use afterwards go to the trash.
    ///
    /// # Errors
    /// [`Error::InUse`].
    pub fn end_checkpoint(&self, id: &str, names: &[String], restores: bool) -> Result<(), Error> {
        let (saved, entries) = (self.checkpoint_path(id)?, self.entries());
        for name in names {
            let dir = saved.join(valid_name(name)?);
            let data = dir.join(VOLUME_DATA_DIR);
            if !dir.exists() {
                continue;
            }
            let is_copy = fs_err::read_to_string(dir.join(INODE_FILE))? == fs_err::metadata(&data)?.ino().to_string();
            if let Some(entry) = entries.get(name).filter(|_| restores && is_copy) {
                entry.check_unmounted()?;
                rustix::fs::renameat_with(CWD, &data, CWD, &entry.volume.mountpoint, RenameFlags::EXCHANGE)
                    .map_err(std::io::Error::from)?;
                fs_err::File::open(self.inner.root.join(name))?.sync_all()?;
            }
            self.move_to_trash(&dir, name, DeletionCause::Replaced)?;
        }
        // It is gone already if this step is repeated.
        let _ = std::fs::remove_dir(saved);
        Ok(())
    }

    /// Moves all copies of a volume to the trash. The managers have given them up while this node was away.
    pub(super) fn end_checkpoints_of(&self, name: &str) -> Result<(), Error> {
        for entry in fs_err::read_dir(&self.inner.root)? {
            let file_name = entry?.file_name();
            let id = file_name.to_str().and_then(|text| text.strip_prefix('.')?.strip_suffix(CHECKPOINT_SUFFIX));
            if let Some(id) = id {
                self.end_checkpoint(id, &[name.to_owned()], false)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use hoist_proto::spec::VolumeSpec;

    use super::*;

    #[test]
    fn a_restore_that_is_repeated_does_not_bring_the_damage_back() {
        let root = tempfile::tempdir().unwrap();
        let (store, names) = (VolumeStore::open(root.path()).unwrap(), ["data".to_owned(), "missing".to_owned()]);
        let file =
            store.create(VolumeSpec { name: "data".into(), ..VolumeSpec::default() }).unwrap().mountpoint.join("rows");
        fs::write(&file, "good").unwrap();
        store.save_checkpoint("one", &names).unwrap();
        fs::write(&file, "damaged").unwrap();
        store.save_checkpoint("one", &names).unwrap();

        // A file in the place of the trash ends the step right after the exchange.
        let obstacle = root.path().join("volumes/.deleted");
        fs::write(&obstacle, "").unwrap();
        store.end_checkpoint("one", &names, true).unwrap_err();
        fs::remove_file(obstacle).unwrap();
        for _ in 0..2 {
            store.end_checkpoint("one", &names, true).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), "good");
        }
        assert_eq!(store.deleted().len(), 1);
    }

    #[test]
    fn the_copy_in_the_trash_belongs_to_its_volume_s_project() {
        let root = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(root.path()).unwrap();
        let names = ["data".to_owned()];
        let labels = [(hoist_proto::label::PROJECT.to_owned(), "shop".to_owned())].into();
        store.create(VolumeSpec { name: "data".into(), labels, ..VolumeSpec::default() }).unwrap();

        store.save_checkpoint("one", &names).unwrap();
        store.end_checkpoint("one", &names, true).unwrap();

        assert_eq!(store.deleted()[0].project.as_deref(), Some("shop"));
    }
}
