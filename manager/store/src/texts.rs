//! Interns the strings of tasks, so that each is in memory only once.

use std::collections::HashSet;

use hoist_proto::{spec::Task, text::Text};

/// The minimum number of interned strings before unused ones are cleaned up.
const MIN_TEXTS_FOR_CLEANUP: usize = 1_000;
/// The number of interned strings per task above which the pool is reset. A task has at most five.
const MAX_TEXTS_PER_TASK: usize = 16;

/// The texts that tasks have in common. Every task that comes from the log or the network arrives with its own copies.
#[derive(Debug, Clone, Default)]
pub(crate) struct TaskStringInterner {
    known: HashSet<Text>,
    /// The number of strings that remained after the last cleanup.
    left: usize,
}

impl TaskStringInterner {
    /// Replaces a task's strings with the interned copies from earlier tasks.
    pub(crate) fn share(&mut self, task: &mut Task) {
        self.forget_unused();
        let Task { service_name, project, spec_hash, status, .. } = task;
        let texts = [service_name, spec_hash, &mut status.message].into_iter();
        for text in texts.chain(project.as_mut()).chain(status.image_id.as_mut()) {
            match self.known.get(&**text) {
                Some(known) => text.clone_from(known),
                None => drop(self.known.insert(text.clone())),
            }
        }
    }

    /// Resets the pool if it has far more strings than `tasks` can use, as after a large project was removed. The few
    /// that are still in use merely stop being shared with later tasks.
    pub(crate) fn fit(&mut self, tasks: usize) {
        if self.known.len() > MAX_TEXTS_PER_TASK * (tasks + 1) {
            *self = Self::default();
        }
    }

    /// Drops texts that no task uses any longer, each time their number has doubled, so that the cost per text stays
    /// low.
    fn forget_unused(&mut self) {
        if self.known.len() > MIN_TEXTS_FOR_CLEANUP.max(2 * self.left) {
            self.known.retain(|text| text.ref_count() > 1);
            self.left = self.known.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tests;

    fn task(message: &str) -> Task {
        let mut task = tests::task(&tests::service("web"));
        task.project = None;
        task.status.message = message.into();
        task
    }

    #[test]
    fn tasks_share_strings_and_unused_ones_are_dropped() {
        let mut texts = TaskStringInterner::default();
        let (mut one, mut other) = (task("running"), task("running"));
        texts.share(&mut one);
        texts.share(&mut other);
        assert_eq!((other.service_name.ref_count(), other.status.message.ref_count()), (3, 3));
        for number in 0..10 * MIN_TEXTS_FOR_CLEANUP {
            texts.share(&mut task(&format!("exited ({number})")));
        }
        assert!(texts.known.len() <= MIN_TEXTS_FOR_CLEANUP + 5, "{}", texts.known.len());
        assert!(texts.known.contains("running"));
    }
}
