//! Keeps a container's state for the next daemon, and across a power failure.
//!
//! Every change goes to a file in the run root, which is usually in memory, and which a reboot erases. `state.json` gets the
//! changes that matter after a reboot, in the background.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hoist_toolbox::CleanUp;

use super::persist::{read_json, write_json};
use crate::model::{ContainerRunState, ContainerStatus};

pub(crate) const STATE_FILE: &str = "state.json";

pub(super) struct StateFile {
    durable: PathBuf,
    recent: PathBuf,
    /// Whether the latest state may be missing from `state.json`.
    is_ahead: AtomicBool,
    /// What `state.json` is to have.
    unsynced: Mutex<Option<ContainerRunState>>,
    /// Held while that is written.
    disk: Mutex<DiskState>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DiskState {
    Writable,
    /// The last write has failed, for example because the disk is full.
    Failing,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the part of a state that decides what becomes of the container after a reboot.
pub(super) fn lasting_part(state: &ContainerRunState) -> (ContainerStatus, Option<i32>, bool) {
    (state.status, state.exit_code, state.withholds_ports)
}

impl StateFile {
    /// Returns the latest state too, which is `stored` unless the last daemon has left a newer one.
    pub(super) fn open(dir: &Path, recent: PathBuf, stored: ContainerRunState) -> (Arc<Self>, ContainerRunState) {
        let newer: Option<ContainerRunState> = read_json(&recent);
        let unsynced = newer.clone().filter(|newer| lasting_part(newer) != lasting_part(&stored));

        let file = Self {
            durable: dir.join(STATE_FILE),
            recent,
            is_ahead: AtomicBool::new(newer.is_some()),
            unsynced: Mutex::new(unsynced),
            disk: Mutex::new(DiskState::Writable),
        };
        (Arc::new(file), newer.unwrap_or(stored))
    }

    pub(super) fn write(self: &Arc<Self>, state: ContainerRunState, must_last: bool, is_temporary: bool) {
        self.is_ahead.store(true, Ordering::SeqCst);
        let written = write_json(&self.recent, &state, false);
        if let Err(error) = &written {
            tracing::warn!(%error, "cannot keep a container's state in the run root");
            // The next daemon would take it for the latest.
            std::fs::remove_file(&self.recent).or_warn("remove an outdated state", &self.recent);
        }

        if is_temporary && must_last {
            // A reboot removes such a container, for which it is enough that the file exists.
            let _ = write_json(&self.durable, &state, false);
        } else if must_last || written.is_err() {
            *lock(&self.unsynced) = Some(state);
            let file = self.clone();
            tokio::task::spawn_blocking(move || file.sync());
        }
    }

    /// Returns once the disk has the latest lasting change, or has refused it: containers must stop on a full disk too.
    pub(super) fn sync(&self) {
        let mut disk = lock(&self.disk);
        let Some(state) = lock(&self.unsynced).take() else { return };

        match write_json(&self.durable, &state, true) {
            Ok(()) => *disk = DiskState::Writable,
            Err(error) => {
                if std::mem::replace(&mut *disk, DiskState::Failing) == DiskState::Writable {
                    tracing::warn!(%error, "cannot write a container's state; will retry later");
                }
                lock(&self.unsynced).get_or_insert(state);
            }
        }
    }

    /// Returns whether `state.json` alone has the latest state.
    pub(super) fn is_flushed(&self) -> bool {
        !self.is_ahead.load(Ordering::SeqCst)
    }

    /// Syncs all of the latest state to `state.json`, and then removes the file in the run root, which takes a page of
    /// memory. The caller prevents a concurrent [`write`](Self::write).
    pub(super) fn flush(&self, latest: ContainerRunState) {
        if self.is_flushed() {
            return;
        }

        self.sync();
        if read_json::<ContainerRunState>(&self.durable).as_ref() != Some(&latest) {
            *lock(&self.unsynced) = Some(latest);
            self.sync();
        }

        // A background write may have taken the state, and may yet fail.
        let _disk = lock(&self.disk);
        if lock(&self.unsynced).is_none() {
            std::fs::remove_file(&self.recent).or_warn("remove an outdated state", &self.recent);
            self.is_ahead.store(self.recent.exists(), Ordering::SeqCst);
        }
    }

    /// Ends all writes to the container's directory, which is about to be removed.
    pub(super) fn discard(&self) {
        let _disk = lock(&self.disk);
        lock(&self.unsynced).take();
        // A container that was never started has none.
        std::fs::remove_file(&self.recent).or_warn("remove an outdated state", &self.recent);
    }
}
