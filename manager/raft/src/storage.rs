//! Lets the raft crate read the log.

use raft::{
    GetEntriesContext, RaftState, Storage, StorageError,
    eraftpb::{Entry, Snapshot},
};

use crate::RaftDiskLog;

impl RaftDiskLog {
    pub(crate) fn last(&self) -> u64 {
        self.entries.last_index()
    }

    pub(crate) fn term_at(&self, index: u64) -> raft::Result<u64> {
        if index == self.base.index {
            return Ok(self.base.term);
        }
        if index < self.base.index {
            return Err(StorageError::Compacted.into());
        }
        self.entries.term(index).ok_or_else(|| StorageError::Unavailable.into())
    }
}

impl Storage for RaftDiskLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState { hard_state: self.hard.clone(), conf_state: self.conf.clone() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base.index {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }

        // Only entries for a follower come from the disk. Raft asks for them again with the next heartbeat.
        self.read_entries(low..high, max_size.into().unwrap_or(raft::NO_LIMIT)).map_err(|error| {
            tracing::error!("cannot read entries for another manager: {}", hoist_toolbox::chain(&error));
            StorageError::LogTemporarilyUnavailable.into()
        })
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        self.term_at(index)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        if self.snapshot.index < request_index {
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        // Raft panics on any other error. It asks again with the next heartbeat.
        self.read_snapshot().map_err(|error| {
            tracing::error!("cannot read the snapshot for another manager: {}", hoist_toolbox::chain(&error));
            StorageError::SnapshotTemporarilyUnavailable.into()
        })
    }
}
