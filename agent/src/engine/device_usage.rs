//! Charges the use of devices to tasks. The engine counts by container, and a project's container gets a new task each time
//! that it is started or woken.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use hoist_proto::{
    clock::Timestamp,
    id::TaskId,
    spec::{DeviceUsageTotals, Task},
};

/// The latest task of each container, by the container's id.
#[derive(Default)]
pub(super) struct UsageByTask(Mutex<HashMap<String, ChargedTask>>);

struct ChargedTask {
    id: TaskId,
    created: Timestamp,
    /// The container's totals that its earlier tasks have been charged with.
    of_earlier_tasks: DeviceUsageTotals,
    /// The container's totals at the last report.
    reported: DeviceUsageTotals,
}

impl UsageByTask {
    fn tasks(&self) -> MutexGuard<'_, HashMap<String, ChargedTask>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Charges a container's further use to this task, unless a later one has the container.
    pub(super) fn assign(&self, container: &str, task: &Task) {
        let mut tasks = self.tasks();
        let reported = match tasks.get(container) {
            Some(known) if known.created >= task.meta.created => return,
            Some(known) => known.reported,
            None => DeviceUsageTotals::default(),
        };

        let charged =
            ChargedTask { id: task.id.clone(), created: task.meta.created, of_earlier_tasks: reported, reported };
        tasks.insert(container.to_owned(), charged);
    }

    pub(super) fn forget(&self, container: &str) {
        self.tasks().remove(container);
    }

    /// Turns the totals of containers into those of their tasks.
    pub(super) fn report(&self, containers: Vec<(String, DeviceUsageTotals)>) -> Vec<(TaskId, DeviceUsageTotals)> {
        let mut tasks = self.tasks();
        let mut report = Vec::new();
        for (container, totals) in containers {
            if let Some(task) = tasks.get_mut(&container) {
                task.reported = totals;
                report.push((task.id.clone(), totals.since(&task.of_earlier_tasks)));
            }
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing;

    #[test]
    fn a_woken_container_charges_its_new_task_with_the_new_use_only() {
        let first = testing::task();
        let mut second = testing::task();
        second.meta.created = first.meta.created + Duration::from_secs(1);
        let totals = |measured_millis| DeviceUsageTotals { measured_millis, ..DeviceUsageTotals::default() };
        let usage = UsageByTask::default();

        usage.assign("model", &first);
        assert_eq!(usage.report(vec![("model".into(), totals(30))]), [(first.id.clone(), totals(30))]);

        usage.assign("model", &second);
        // The first task looks for its container again when it leaves the history.
        usage.assign("model", &first);
        assert_eq!(usage.report(vec![("model".into(), totals(50))]), [(second.id, totals(20))]);
    }
}
