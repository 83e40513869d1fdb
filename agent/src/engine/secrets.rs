//! Restores the secrets of tasks after a reboot, which erases the in-memory copies that their containers mount.

use std::{io, path::Path};

use hoist_link::UnlockKey;
use hoist_proto::{label::TASK_SERVICE, spec::Task};
use hoist_toolbox::AtomicWrite;

use super::{EngineMachine, labels::SPEC_HASH_LABEL};

const SECRETS_FILE: &str = "secrets";
const SECRETS_KEY_FILE: &str = "secrets.key";

/// Reads and decrypts the saved secrets.
pub(super) fn load(dir: &Path) -> io::Result<Option<Vec<u8>>> {
    let Some((sealed, key)) = read(&dir.join(SECRETS_FILE))?.zip(read_key(dir)?) else { return Ok(None) };
    key.unlock(SECRETS_FILE, &sealed).map(Some).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Encrypts and saves secrets; `None` removes them together with their key.
pub(super) fn save(dir: &Path, secrets: Option<&[u8]>) -> io::Result<()> {
    let Some(secrets) = secrets else {
        return [SECRETS_KEY_FILE, SECRETS_FILE].iter().try_for_each(|name| {
            match fs_err::remove_file(dir.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            }
        });
    };
    let key = read_key(dir)?.unwrap_or_else(UnlockKey::random);
    AtomicWrite::PRIVATE.write_if_changed(&dir.join(SECRETS_KEY_FILE), &key.0)?;
    AtomicWrite::PRIVATE.write(&dir.join(SECRETS_FILE), &key.lock(SECRETS_FILE, secrets))
}

fn read_key(dir: &Path) -> io::Result<Option<UnlockKey>> {
    Ok(read(&dir.join(SECRETS_KEY_FILE))?.and_then(|bytes| bytes.try_into().ok()).map(UnlockKey))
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
                && label(SPEC_HASH_LABEL) == Some(task.spec_hash.as_str())
                && let Err(error) = self.restore_secrets_of(container.id.as_str(), &task)
            {
                // The secrets are retried once a manager has sent its assignments.
                tracing::debug!(task = %task.id, error, "cannot restore a container's secrets yet");
            }
        }
    }
}
