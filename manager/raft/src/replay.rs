//! Reads a log without raft, for a manager that has no others to ask.

use std::path::Path;

use hoist_store::{Store, decode_changes};
use raft::eraftpb::EntryType;

use crate::{LogBootstrap, RaftDiskLog, RaftStartError};

/// Applies all entries that the store lacks, committed or not.
pub(crate) fn replay(log: &RaftDiskLog, store: &Store) -> Result<(), RaftStartError> {
    let first = store.index().max(log.base.index) + 1;
    for entry in log.read_entries(first..log.last() + 1, raft::NO_LIMIT)? {
        let is_write = entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty();
        let changes = if is_write { decode_changes(&entry.data, store.supported_protocol())? } else { Vec::new() };
        store.apply(entry.index, changes);
    }
    Ok(())
}

/// Fills an empty store from the log in a directory, and returns the raft id of its manager; `None` without a log.
///
/// # Errors
/// Fails if the log is damaged or in use.
pub fn read_log(dir: &Path, key: Option<&[u8; 32]>, store: &Store) -> Result<Option<u64>, RaftStartError> {
    if !dir.join("log.redb").exists() {
        return Ok(None);
    }

    let log = RaftDiskLog::open_with(dir, LogBootstrap::Forced, key)?;
    if log.snapshot.index > 0 {
        store.restore(log.read_snapshot()?.get_data())?;
    }
    replay(&log, store)?;
    Ok(Some(log.identity.id))
}
