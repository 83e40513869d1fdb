//! The containers whose start has begun. The engine does not show them as running yet, but they are about to write.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hoist_proto::id::TaskId;

/// Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct StartingContainers(Arc<Mutex<BTreeMap<TaskId, String>>>);

/// A start, which lasts until this is dropped.
pub(super) struct BegunStart {
    all: StartingContainers,
    task: TaskId,
}

impl StartingContainers {
    fn by_task(&self) -> MutexGuard<'_, BTreeMap<TaskId, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin(&self, task: &TaskId, container_id: &str) -> BegunStart {
        self.by_task().insert(task.clone(), container_id.to_owned());
        BegunStart { all: self.clone(), task: task.clone() }
    }

    pub(super) fn contains(&self, container_id: &str) -> bool {
        self.by_task().values().any(|id| id == container_id)
    }
}

impl Drop for BegunStart {
    fn drop(&mut self) {
        self.all.by_task().remove(&self.task);
    }
}
