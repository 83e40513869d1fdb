//! Replaces the older entries of the log by a snapshot of the tables.

use std::{
    io,
    sync::mpsc::{Receiver, TryRecvError, channel},
};

use hoist_store::{Tables, encode_snapshot};
use raft::eraftpb::Snapshot;

use super::RaftNode;
use crate::{LogError, RaftStartError, log::LogPosition};

/// How many entries are written before a snapshot is taken and the log is compacted; `COMPACT_BYTES` of log have the
/// same effect. This does not happen before the log is twice as large as the last snapshot, so that snapshots cost less
/// than the entries that they replace.
pub const SNAPSHOT_INTERVAL: u64 = 2_000;
const COMPACT_BYTES: usize = 2 << 20;
/// How many entries stay after a snapshot, for followers that are slightly behind.
pub const ENTRIES_FOR_SLOW_FOLLOWERS: u64 = 100;
const SIMULATION_RETAINED_ENTRIES: u64 = 10;

/// The progress of the snapshot that is taken in the background.
pub(super) enum Compaction {
    Idle,
    /// A thread encodes the tables.
    Encoding(Receiver<io::Result<Snapshot>>),
    /// The last attempt has failed. The next one waits for this entry, so that not every write repeats it.
    Postponed {
        until: u64,
    },
}

impl RaftNode {
    /// Ensures that the log no longer contains its first entry. No entry names the first manager, so a joiner that got
    /// all entries instead of a snapshot would not count it, and could elect itself alone.
    pub(crate) fn prepare_for_joiners(&mut self) -> Result<(), RaftStartError> {
        if self.raw.store().base.index == 0 {
            self.compact(0)?;
        }
        Ok(())
    }

    /// Whether a snapshot is being encoded, which stays in memory until `run_ready` has stored it.
    pub(crate) fn is_compacting(&self) -> bool {
        matches!(self.compaction, Compaction::Encoding(_))
    }

    pub(super) fn compact_if_due(&mut self) -> Result<(), LogError> {
        if std::mem::take(&mut self.joined) {
            return self.compact(self.kept_entries());
        }

        let applied = self.raw.raft.raft_log.applied;
        match &self.compaction {
            Compaction::Encoding(encoded) => {
                return match encoded.try_recv() {
                    Ok(outcome) => self.finish_compaction(outcome),
                    Err(TryRecvError::Empty) => Ok(()),
                    Err(error @ TryRecvError::Disconnected) => self.finish_compaction(Err(io::Error::other(error))),
                };
            }
            Compaction::Postponed { until } if applied < *until => return Ok(()),
            Compaction::Postponed { .. } | Compaction::Idle => {}
        }

        let log = self.raw.store();
        let since = applied.saturating_sub(log.snapshot.index.max(log.base.index));
        if let Some(simulated) = &self.simulated {
            return if since >= simulated.snapshot_interval {
                self.compact(SIMULATION_RETAINED_ENTRIES)
            } else {
                Ok(())
            };
        }

        let wanted = self.store.view(|tables| tables.cluster().and_then(|cluster| cluster.spec.snapshot_interval));
        if is_due(since, wanted.unwrap_or(SNAPSHOT_INTERVAL), log.entry_bytes, log.snapshot_bytes) {
            self.begin_compaction();
        }
        Ok(())
    }

    /// Large tables take seconds to encode, and this manager would seem unreachable to the others meanwhile.
    fn begin_compaction(&mut self) {
        let Some(snapshot) = self.describe_snapshot() else { return };
        let tables = self.store.view(Tables::clone);
        let (done, encoded) = channel();

        let encode = move || {
            // The log may have been closed in the meantime.
            let _ = done.send(with_tables(snapshot, &tables));
        };
        match std::thread::Builder::new().name("raft-snapshot".into()).spawn(encode) {
            Ok(_) => self.compaction = Compaction::Encoding(encoded),
            Err(error) => self.postpone_compaction(&error),
        }
    }

    fn finish_compaction(&mut self, outcome: io::Result<Snapshot>) -> Result<(), LogError> {
        self.compaction = Compaction::Idle;

        match outcome {
            Ok(snapshot) => self.store_snapshot(&snapshot, self.kept_entries()),
            Err(error) => {
                self.postpone_compaction(&error);
                Ok(())
            }
        }
    }

    fn postpone_compaction(&mut self, error: &io::Error) {
        tracing::warn!(%error, "cannot compact the cluster's log now");
        self.compaction = Compaction::Postponed { until: self.raw.raft.raft_log.applied + SNAPSHOT_INTERVAL };
    }

    /// Returns how many entries are kept after a snapshot.
    fn kept_entries(&self) -> u64 {
        let wanted = |tables: &Tables| tables.cluster().and_then(|cluster| cluster.spec.entries_for_slow_followers);
        self.store.view(wanted).unwrap_or(ENTRIES_FOR_SLOW_FOLLOWERS)
    }

    /// Takes a snapshot immediately, and deletes all but the last `keep` entries before it.
    fn compact(&mut self, keep: u64) -> Result<(), LogError> {
        self.compaction = Compaction::Idle;

        let Some(snapshot) = self.describe_snapshot() else { return Ok(()) };
        let snapshot = self.store.view(|tables| with_tables(snapshot, tables))?;
        self.store_snapshot(&snapshot, keep)
    }

    /// Returns a snapshot of what is applied, still without its data; `None` when the log no longer has that entry, or
    /// when the membership is ahead of the tables.
    fn describe_snapshot(&self) -> Option<Snapshot> {
        let applied = self.raw.raft.raft_log.applied;
        let log = self.raw.store();
        if applied < log.conf_index {
            return None;
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.term = log.term_at(applied).ok()?;
        metadata.index = applied;
        metadata.set_conf_state(log.conf.clone());
        Some(snapshot)
    }

    /// Writes a snapshot to the log, and deletes all but the last `keep` entries before it.
    fn store_snapshot(&mut self, snapshot: &Snapshot, keep: u64) -> Result<(), LogError> {
        let (index, bytes) = (snapshot.get_metadata().index, snapshot.get_data().len());
        let log = self.raw.store();
        let keep_index = index.saturating_sub(keep).max(log.base.index);
        if index < log.snapshot.index || (index == log.snapshot.index && keep_index == log.base.index) {
            // A snapshot from the leader arrived in the meantime, or there is nothing to gain.
            return Ok(());
        }

        let Ok(keep_term) = log.term_at(keep_index) else { return Ok(()) };
        tracing::debug!(index, bytes, "compacted the cluster's log");
        self.raw.mut_store().compact(snapshot, LogPosition { index: keep_index, term: keep_term })
    }
}

/// Whether a snapshot should replace the entries that were applied since the last one.
fn is_due(entries: u64, interval: u64, entry_bytes: usize, snapshot_bytes: usize) -> bool {
    let is_much = entries >= interval || entry_bytes >= COMPACT_BYTES;
    entries > 0 && is_much && entry_bytes >= 2 * snapshot_bytes
}

/// Completes a snapshot that has only its metadata.
pub(super) fn with_tables(mut snapshot: Snapshot, tables: &Tables) -> io::Result<Snapshot> {
    let data = encode_snapshot(tables, snapshot.get_metadata().index)?;
    snapshot.set_data(data.into());
    Ok(snapshot)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_bytes_for_each_write_do_not_grow_with_the_state() {
        const ENTRY_BYTES: usize = 1_000;
        const STATE_BYTES_PER_WRITE: usize = 100;

        for writes in [10_000, 100_000, 1_000_000] {
            let mut entries = 0;
            let mut snapshot_bytes = 0;
            let mut written = 0;
            for write in 1..=writes {
                entries += 1;
                if is_due(entries as u64, SNAPSHOT_INTERVAL, entries * ENTRY_BYTES, snapshot_bytes) {
                    entries = 0;
                    snapshot_bytes = write * STATE_BYTES_PER_WRITE;
                    written += snapshot_bytes;
                }
            }

            let per_write = written / writes;
            assert!((1..=ENTRY_BYTES / 2 + STATE_BYTES_PER_WRITE).contains(&per_write), "{writes}: {per_write}");
        }
    }
}
