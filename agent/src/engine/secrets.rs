//! Restores the secrets of tasks after a reboot, which erases the in-memory copies that their containers mount.

use std::{
    io,
    path::{Path, PathBuf},
};

use hoist_link::UnlockKey;
use hoist_proto::{
    label::{SPEC_HASH, TASK_SERVICE},
    spec::Task,
};
use hoist_toolbox::AtomicWrite;

use super::EngineMachine;

/// A file in the agent's directory that is encrypted with a key of its own.
#[derive(Debug, Clone, Copy)]
pub(super) struct SealedFile(&'static str);

impl SealedFile {
    pub const SECRETS: Self = Self("secrets");
    pub const ROUTES: Self = Self("routes");

    fn key_path(self, dir: &Path) -> PathBuf {
        dir.join(self.0).with_extension("key")
    }

    pub fn load(self, dir: &Path) -> io::Result<Option<Vec<u8>>> {
        let Some(sealed) = read(&dir.join(self.0))? else { return Ok(None) };
        let key = self.read_key(dir)?;

        let content = key.as_ref().and_then(|key| key.unlock(self.0, &sealed));
        if content.is_none() {
            let damaged = if key.is_some() { dir.join(self.0) } else { self.key_path(dir) };
            hoist_toolbox::damage::report(&damaged, &format!("the managers send the node's {} again", self.0));
        }
        Ok(content)
    }

    /// `None` removes the file together with its key.
    pub fn save(self, dir: &Path, content: Option<&[u8]>) -> io::Result<()> {
        let Some(content) = content else {
            return [self.key_path(dir), dir.join(self.0)].iter().try_for_each(|path| {
                match fs_err::remove_file(path) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    removed => removed,
                }
            });
        };
        let key = self.read_key(dir)?.unwrap_or_else(UnlockKey::random);
        AtomicWrite::PRIVATE.write_if_changed(&self.key_path(dir), &key.0)?;
        AtomicWrite::PRIVATE.write(&dir.join(self.0), &key.lock(self.0, content))
    }

    fn read_key(self, dir: &Path) -> io::Result<Option<UnlockKey>> {
        Ok(read(&self.key_path(dir))?.and_then(|bytes| bytes.try_into().ok()).map(UnlockKey))
    }
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs_err::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

impl EngineMachine {
    /// Restores the secrets of all task containers, including stopped ones, which a user may start.
    pub(super) async fn restore_all_secrets(&self) {
        let tasks: Vec<Task> = {
            let known = self.inner.records.lock_state();
            let has_secrets = |task: &&Task| task.spec.container.files.iter().any(|file| file.secret);
            known.assigned.tasks.values().filter(has_secrets).cloned().collect()
        };
        for task in tasks {
            let Ok(container) = self.inner.engine.inspect(&task.name).await else { continue };
            let label = |key: &str| container.spec.labels.get(key).map(String::as_str);
            if label(TASK_SERVICE) == Some(task.service.as_str())
                && (label(SPEC_HASH) == Some(task.spec_hash.as_str())
                    || task.adopted.as_deref() == Some(container.id.as_str()))
                && let Err(error) = self.restore_secrets_of(container.id.as_str(), &task)
            {
                // The secrets are retried once a manager has sent its assignments.
                tracing::debug!(task = %task.id, error, "cannot restore a container's secrets yet");
            }
        }
    }
}
