//! Keeps the log history within its limits. The owner that uses the most space loses its oldest log first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use hoist_proto::{clock::Timestamp, id::ContainerId};
use hoist_timeline::{Entry, EntryKind};

use super::{LogHistory, LogStore, ServiceLog, files};

/// Each log counts as at least this fraction of the limit, which bounds the memory and the inodes of a crash loop.
const MAX_LOGS: u64 = 10_000;
const BLOCK_BYTES: u64 = 4096;
/// This much stays on a low disk: it would not help, and it may explain what has filled the disk.
const LOW_DISK_REMAINDER_BYTES: u64 = 1 << 20;
/// How often the timeline is told that one owner's logs are removed early.
const REPORT_INTERVAL: Duration = Duration::from_hours(1);

/// The limits for the logs of removed containers on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogHistoryLimits {
    /// Counted from the container's removal.
    pub max_age: Duration,
    pub max_size: u64,
}

impl Default for LogHistoryLimits {
    fn default() -> Self {
        Self { max_age: Duration::from_hours(7 * 24), max_size: 1 << 30 }
    }
}

/// Returns the space that a log takes with its directory and its description.
fn disk_bytes(log: &ServiceLog) -> u64 {
    log.bytes.next_multiple_of(BLOCK_BYTES) + 2 * BLOCK_BYTES
}

/// The logs of one owner. Shares are ordered by their weight.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct OwnerShare {
    weight: u64,
    /// The oldest is last.
    logs: Vec<ContainerId>,
}

impl LogStore {
    pub(super) fn evict(&self, history: &mut LogHistory, now: Timestamp, missing_space: u64) {
        let oldest = self.limits.map_or(Some(Timestamp::MAX), |limits| now.checked_sub(limits.max_age).ok());
        let expired = history.logs.values().filter(|log| log.removed < oldest);
        for log in expired.cloned().collect::<Vec<_>>() {
            self.discard(history, &log, "it is older than log-history allows");
        }

        let Some(LogHistoryLimits { max_size, .. }) = self.limits else { return };
        let weight = |log: &ServiceLog| disk_bytes(log).max(max_size / MAX_LOGS);
        self.shrink_to(history, max_size, weight, "the node's kept logs have reached log-history.max-size", now);

        if missing_space > 0 {
            let used: u64 = history.logs.values().map(disk_bytes).sum();
            let budget = used.saturating_sub(missing_space).max(LOW_DISK_REMAINDER_BYTES);
            self.shrink_to(history, budget, disk_bytes, "the node's disk is almost full", now);
        }
    }

    fn shrink_to(
        &self,
        history: &mut LogHistory,
        budget: u64,
        weight: impl Fn(&ServiceLog) -> u64,
        cause: &str,
        now: Timestamp,
    ) {
        let mut total: u64 = history.logs.values().map(&weight).fold(0, u64::saturating_add);
        if total <= budget {
            return;
        }

        let mut shares = shares(history, &weight);
        while total > budget
            && let Some(mut share) = shares.pop()
        {
            let Some(log) = share.logs.pop().and_then(|id| history.logs.get(&id).cloned()) else { continue };
            let mut freed = weight(&log);

            // The end of an owner's newest log is the most likely to explain a failure.
            if share.logs.is_empty()
                && let Some(shorter) = self.shorten(&log, cause)
            {
                freed -= weight(&shorter);
                share.logs.push(log.id.clone());
                history.logs.insert(log.id.clone(), shorter);
            } else {
                self.discard(history, &log, cause);
            }

            report(history, &log, cause, now);
            total = total.saturating_sub(freed);
            share.weight = share.weight.saturating_sub(freed);
            shares.push(share);
        }
    }

    fn shorten(&self, log: &ServiceLog, cause: &str) -> Option<ServiceLog> {
        let path = self.log_path(&log.id);
        let shortened = files::shorten(&path);
        tracing::info!(container = log.container, id = %log.id, cause, ?shortened, "removed the beginning of a kept log");

        let bytes = files::size(&path);
        (1..log.bytes).contains(&bytes).then(|| ServiceLog { bytes, ..log.clone() })
    }

    fn discard(&self, history: &mut LogHistory, log: &ServiceLog, cause: &str) {
        match self.delete(history, &log.id) {
            Ok(()) => tracing::info!(container = log.container, id = %log.id, cause, "removed a kept log"),
            Err(error) => tracing::warn!(container = log.container, %error, "cannot remove a kept log"),
        }
    }
}

fn shares(history: &LogHistory, weight: impl Fn(&ServiceLog) -> u64) -> BinaryHeap<OwnerShare> {
    let mut logs: Vec<&ServiceLog> = history.logs.values().collect();
    logs.sort_by_key(|log| Reverse(log.removed));

    let mut shares: BTreeMap<&str, OwnerShare> = BTreeMap::new();
    for log in logs {
        let share = shares.entry(log.owner()).or_default();
        share.weight = share.weight.saturating_add(weight(log));
        share.logs.push(log.id.clone());
    }
    shares.into_values().collect()
}

fn report(history: &mut LogHistory, log: &ServiceLog, cause: &str, now: Timestamp) {
    history.reported.retain(|_, at| now.duration_since(*at).unsigned_abs() < REPORT_INTERVAL);
    if history.reported.contains_key(log.owner()) {
        return;
    }
    history.reported.insert(log.owner().to_owned(), now);

    let kind = if log.project.is_some() { "project" } else { "service" };
    let entry = Entry::new(now, EntryKind::Deletion, format!("{kind} {}", log.owner()), "lost its oldest kept logs");
    Entry { project: log.project.clone(), ..entry }.because(cause).record();
}
