//! Lets a project's one-off containers with GPUs pass the check one at a time, because each counts only once it runs.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// The turns of the projects that have one, by name.
#[derive(Default)]
pub(in crate::control) struct GpuTurns(Mutex<HashMap<String, Weak<AsyncMutex<()>>>>);

/// Keeps the project's other one-off containers with GPUs waiting. Drop it once the container has started.
#[must_use]
pub struct GpuTurn {
    _held: OwnedMutexGuard<()>,
}

impl GpuTurns {
    pub(super) async fn take(&self, project: &str) -> GpuTurn {
        GpuTurn { _held: self.lock_of(project).lock_owned().await }
    }

    fn lock_of(&self, project: &str) -> Arc<AsyncMutex<()>> {
        let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| lock.strong_count() > 0);

        let lock = locks.get(project).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(project.to_owned(), Arc::downgrade(&lock));
        lock
    }
}
