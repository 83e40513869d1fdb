//! Logs that outlive their containers, for failed tasks whose successors need the container's name.

use std::path::PathBuf;

use hoist_proto::id::ContainerId;

use crate::{Result, container::ContainerHandle, inner::EngineInner};

/// An empty marker file that exists if the container had a terminal.
const TTY_MARKER_FILE: &str = "tty";

/// The log of a removed container.
pub(crate) struct KeptLog {
    pub(crate) path: PathBuf,
    pub(crate) tty: bool,
}

impl EngineInner {
    fn kept_logs(&self) -> PathBuf {
        self.options.data_root.join("logs")
    }

    pub(crate) fn keep_log(&self, handle: &ContainerHandle) -> Result<()> {
        let log = handle.paths().log;
        let Some(log_name) = log.file_name().filter(|_| log.exists()) else { return Ok(()) };
        let dir = self.kept_logs().join(handle.id.as_str());
        fs_err::create_dir_all(&dir)?;
        for entry in fs_err::read_dir(&handle.dir)? {
            let entry = entry?;
            let kept = dir.join(entry.file_name());
            // Rotated files have the log's name and a suffix.
            if entry.file_name().as_encoded_bytes().starts_with(log_name.as_encoded_bytes()) && !kept.exists() {
                fs_err::hard_link(entry.path(), kept)?;
            }
        }
        if handle.record().spec.tty {
            fs_err::write(dir.join(TTY_MARKER_FILE), "")?;
        }
        Ok(())
    }

    pub(crate) fn kept_log(&self, id: &str) -> Option<KeptLog> {
        let id: ContainerId = id.parse().ok()?;
        let dir = self.kept_logs().join(id.as_str());
        dir.exists()
            .then(|| KeptLog { path: dir.join(format!("{id}-json.log")), tty: dir.join(TTY_MARKER_FILE).exists() })
    }

    pub(crate) fn retain_kept_logs(&self, keep: impl Fn(&str) -> bool) {
        for entry in fs_err::read_dir(self.kept_logs()).into_iter().flatten().flatten() {
            if !keep(&entry.file_name().to_string_lossy())
                && let Err(error) = fs_err::remove_dir_all(entry.path())
            {
                tracing::warn!(%error, "cannot remove the log of an old task");
            }
        }
    }
}
