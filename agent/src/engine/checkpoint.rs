//! Saves the processes of containers to directories, and restores them from there.

use std::path::{Path, PathBuf};

use hoist_engine::CheckpointOptions;
use hoist_proto::{clock::Timestamp, spec::TaskCheckpoint};
use hoist_toolbox::chain;

use super::{CHECKPOINTS_DIR, EngineMachine};

/// How long to keep checkpoints in the agent's own directory. A job whose checkpoint is older has continued elsewhere,
/// or ended.
const CHECKPOINT_RETENTION_HOURS: i64 = 7 * 24;

/// Removes old checkpoints from the agent's own directory.
pub(super) fn forget_old(dir: &Path, now: Timestamp) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let made = entry.metadata().and_then(|meta| meta.modified()).ok();
        let made = made.and_then(|made| Timestamp::try_from(made).ok());
        if made.is_some_and(|made| now.duration_since(made).as_hours() >= CHECKPOINT_RETENTION_HOURS)
            && let Err(error) = std::fs::remove_dir_all(entry.path())
        {
            tracing::warn!(path = %entry.path().display(), %error, "cannot remove an old checkpoint");
        }
    }
}

impl EngineMachine {
    pub(super) async fn save_processes(&self, id: &str, wish: &TaskCheckpoint) -> Result<(), String> {
        let options =
            CheckpointOptions { name: wish.name.clone(), dir: Some(self.directory(wish)), leave_running: false };
        self.inner.engine.checkpoint_with_files(id, options).await.map_err(|error| chain(&error))
    }

    pub(super) async fn restore_processes(&self, id: &str, wish: &TaskCheckpoint, name: &str) -> Result<(), String> {
        let (engine, dir) = (&self.inner.engine, self.directory(wish));
        engine.restore(id, name, Some(&dir)).await.map_err(|error| chain(&error))?;
        // A restored container never returns to the old checkpoint.
        if let Err(error) = engine.remove_checkpoint(id, name, Some(&dir)).await {
            tracing::warn!(container = id, %error, "cannot remove a restored checkpoint");
        }
        Ok(())
    }

    fn directory(&self, wish: &TaskCheckpoint) -> PathBuf {
        match &wish.dir {
            Some(dir) => PathBuf::from(dir),
            None => self.inner.dir.join(CHECKPOINTS_DIR),
        }
    }
}
