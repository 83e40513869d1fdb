//! What one job has on this node. All of it is given up when the leader says so, or is no longer heard.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use hoist_proto::spec::{VolumeProgress, backup_step::SessionProgress};
use hoist_toolbox::blocking;
use hoist_volume::CopyProgress;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::{copy::DataCopy, download::Download, upload::BackupHistory, writers::FrozenWriters};

/// Long enough for the next leader to install what has been downloaded.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
const LEADER_TIMEOUT_WHILE_FROZEN: Duration = Duration::from_secs(10);

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) files: Arc<CopyProgress>,
    /// `None` while that of the files is shown.
    shown: Mutex<Option<VolumeProgress>>,
    activity: AtomicU64,
}

impl Progress {
    pub(crate) fn show(&self, state: &str, done: u64, total: u64) {
        *lock(&self.shown) = Some(VolumeProgress { state: state.to_owned(), done, total });
    }

    pub(crate) fn note_activity(&self) {
        self.activity.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn report(&self) -> SessionProgress {
        let (done, total) = self.files.bytes();
        let of_files = (total > 0).then(|| VolumeProgress { state: "Copying".into(), done, total });
        SessionProgress {
            shown: lock(&self.shown).clone().or(of_files),
            activity: self.activity.load(Ordering::Relaxed) + self.files.steps(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Session {
    pub(crate) progress: Progress,
    pub(crate) ended: CancellationToken,
    pub(crate) heard: Notify,
    pub(crate) frozen: Mutex<Option<FrozenWriters>>,
    /// By source.
    pub(crate) copies: Mutex<BTreeMap<String, DataCopy>>,
    /// By source.
    pub(crate) histories: Mutex<BTreeMap<String, BackupHistory>>,
    /// By the id of the snapshot. It stays locked while they are installed.
    pub(crate) downloads: Mutex<BTreeMap<String, Download>>,
}

impl Session {
    /// Returns when the leader has been silent for too long.
    pub(crate) async fn leader_lost(&self) {
        let mut silence = Duration::ZERO;
        while silence < LEADER_TIMEOUT && (silence.is_zero() || lock(&self.frozen).is_none()) {
            silence = match tokio::time::timeout(LEADER_TIMEOUT_WHILE_FROZEN, self.heard.notified()).await {
                Ok(()) => Duration::ZERO,
                Err(_) => silence + LEADER_TIMEOUT_WHILE_FROZEN,
            };
        }
    }

    pub(crate) async fn end(self: Arc<Self>) {
        self.ended.cancel();
        self.progress.files.cancel();

        // The containers come first, because removing large copies takes a while.
        blocking(move || {
            lock(&self.frozen).take();
            let copies = std::mem::take(&mut *lock(&self.copies));
            let downloads = std::mem::take(&mut *lock(&self.downloads));
            drop((copies, downloads));
        })
        .await;
    }
}
