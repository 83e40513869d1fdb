//! Layer directories that builds need. Each has its own marker file, so keeping one costs only a small file.

use std::path::PathBuf;

use fs_err as fs;
use hoist_registry::Error;
use hoist_toolbox::json;

use super::durable::MountEpoch;
use super::layers::{LayerDirs, names};
use super::patches::layer_parts;

impl LayerDirs {
    fn mark(&self, name: &str) -> PathBuf {
        self.root().join("held").join(name)
    }

    /// Keeps a directory until it is released. Until it is synced to the disk, the mark is only valid in this epoch.
    pub(crate) fn hold(&self, name: &str, epoch: &MountEpoch) -> Result<(), Error> {
        let path = self.mark(name);
        let text = serde_json::to_vec(epoch)
            .map_err(|source| Error::Malformed { what: path.display().to_string(), source })?;
        super::durable::replace_file(&path, &text, false)
    }

    /// Stops keeping a directory.
    pub(crate) fn release(&self, name: &str) -> Result<(), Error> {
        let path = self.mark(name);
        match fs::remove_file(&path) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(Error::io("remove", path, e)),
            _ => Ok(()),
        }
    }

    /// Returns the names of the directories that are kept.
    pub(crate) fn held(&self) -> Result<Vec<String>, Error> {
        let mut held = names(&self.root().join("held"))?;
        held.retain(|name| !name.starts_with('.'));
        Ok(held)
    }

    /// Releases directories that may never have reached the disk or no longer exist. Called after a start.
    pub(crate) fn release_stale_holds(&self, epoch: &MountEpoch) -> Result<(), Error> {
        hoist_toolbox::remove_temporaries(&self.root().join("held"));
        for name in self.held()? {
            let text = fs::read(self.mark(&name)).map_err(|e| Error::io("read", self.mark(&name), e))?;
            let trusted = text.is_empty() || json::from_slice::<MountEpoch>(&text).is_ok_and(|then| then == *epoch);
            if !trusted || !layer_parts(&name).all(|part| self.layer(part).is_dir()) {
                self.release(&name)?;
            }
        }
        Ok(())
    }

    /// Returns whether a directory that is kept may not be on the disk yet.
    pub(crate) fn any_held_unsynced(&self) -> bool {
        let held = self.held().unwrap_or_default();
        held.iter().any(|name| fs::metadata(self.mark(name)).is_ok_and(|mark| mark.len() > 0))
    }

    /// Records that these directories are on the disk.
    pub(crate) fn mark_held_synced(&self, names: &[String]) -> Result<(), Error> {
        for name in names {
            let path = self.mark(name);
            if fs::metadata(&path).is_ok_and(|mark| mark.len() > 0) {
                super::durable::replace_file(&path, b"", false)?;
            }
        }
        Ok(())
    }
}
