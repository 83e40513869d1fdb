//! The device utilization of tasks, as reported by their agents. It is kept only in the leader's memory: agents report
//! it repeatedly, and the total of an attempt is stored when it ends.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_proto::{id::TaskId, spec::DeviceUsageTotals};
use hoist_toolbox::json;
use tokio::time::Instant;

/// The minimum measured time over which the current usage is averaged.
const USAGE_WINDOW_MILLIS: u64 = 4_000;
/// A task that was not reported for this long is forgotten; its usage was stored long ago.
const USAGE_RETENTION: Duration = Duration::from_mins(10);

/// The usage by task. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(crate) struct DeviceUsageTracker(Arc<Mutex<HashMap<TaskId, TaskDeviceUsage>>>);

#[derive(Debug, Clone, Copy)]
struct TaskDeviceUsage {
    all: DeviceUsageTotals,
    /// The agent's latest report.
    said: DeviceUsageTotals,
    /// The report at the start of the current window.
    mark: DeviceUsageTotals,
    /// The percentage of the last window during which the devices were busy.
    rate: Option<f64>,
    at: Instant,
}

impl DeviceUsageTracker {
    fn known(&self) -> MutexGuard<'_, HashMap<TaskId, TaskDeviceUsage>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an agent's report, which is JSON or empty. Invalid reports are ignored.
    pub(crate) fn record_report(&self, said: &[u8], now: Instant) {
        if said.is_empty() {
            return;
        }
        let Ok(all) = json::from_slice::<Vec<(TaskId, DeviceUsageTotals)>>(said) else {
            tracing::warn!("ignoring an invalid device usage report from an agent");
            return;
        };
        let mut known = self.known();
        for (task, said) in all {
            let nothing = DeviceUsageTotals::default();
            let new = TaskDeviceUsage { all: nothing, said: nothing, mark: nothing, rate: None, at: now };
            let one = known.entry(task).or_insert(new);
            // The counters of a restarted daemon begin at zero.
            one.all.add(&said.since(&one.said));
            (one.said, one.at) = (said, now);
            let window = one.all.since(&one.mark);
            if window.measured_millis >= USAGE_WINDOW_MILLIS {
                one.rate = window.idle_percent().map(|idle| 100.0 - idle);
                one.mark = one.all;
            }
        }
        known.retain(|_, one| now.duration_since(one.at) < USAGE_RETENTION);
    }

    /// Returns a task's total usage so far.
    pub(crate) fn total_usage(&self, task: &TaskId) -> DeviceUsageTotals {
        self.known().get(task).map(|one| one.all).unwrap_or_default()
    }

    /// Returns the recent utilisation of a task's devices in percent, if it is known.
    pub(crate) fn rate(&self, task: &TaskId) -> Option<f64> {
        self.known().get(task)?.rate
    }
}
