//! Counts on the disk for how many seconds this node has been in use, so that the managers recognise an old copy of it.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use hoist_toolbox::{AtomicWrite, blocking, damage};

use super::{Member, remotes::Remotes};

pub const DISK_AGE_FILE: &str = "disk-age";
const STEP: Duration = Duration::from_secs(5);
/// A copy that was made while the machine was off is old as soon as the original has started again.
const STEP_AT_START: Duration = Duration::from_secs(60);

pub struct DiskAge {
    path: PathBuf,
    /// Never more than what is on the disk; 0 if that is not known.
    seconds: AtomicU64,
}

impl DiskAge {
    pub fn load(dir: &Path) -> Self {
        let path = dir.join(DISK_AGE_FILE);
        let stored = std::fs::read(&path)
            .map_or(Ok(0), |bytes| String::from_utf8_lossy(&bytes).strip_suffix('\n').unwrap_or_default().parse());
        let seconds = stored.inspect_err(|_| damage::report(&path, "the count begins again")).unwrap_or(0);
        Self { path, seconds: AtomicU64::new(seconds) }
    }

    pub fn seconds(&self) -> u64 {
        self.seconds.load(Ordering::Relaxed)
    }

    async fn advance(&self, step: Duration) {
        let path = self.path.clone();
        let seconds = self.seconds().saturating_add(step.as_secs());
        match blocking(move || AtomicWrite::PRIVATE.write(&path, format!("{seconds}\n").as_bytes())).await {
            Ok(()) => self.seconds.store(seconds, Ordering::Relaxed),
            Err(error) => tracing::debug!(%error, "cannot count the time in use now"),
        }
    }
}

/// Counts from the moment at which the managers accept the node, so that a copy which they refuse never catches up.
pub async fn count(member: &Member, remotes: &Remotes) {
    remotes.accepted().await;
    remotes.disk_age.advance(STEP_AT_START).await;

    loop {
        tokio::time::sleep(STEP).await;
        // The disk of a node without data may sleep.
        if remotes.expelled().is_none() && !member.inner.parts.engine.volumes().claims().is_empty() {
            remotes.disk_age.advance(STEP).await;
        }
    }
}
