//! What a log keeps in memory of its entries, and how it reads the others from the disk.
//!
//! Raft cannot survive a failure to read an entry that it has yet to apply, so those stay in memory. An applied entry is
//! only needed by a follower that is catching up, and of those only the terms stay.

use std::{collections::VecDeque, ops::Range};

use protobuf::Message as _;
use raft::eraftpb::Entry;
use redb::{ReadableDatabase as _, ReadableTable as _};

use super::{ENTRIES_TABLE, LogPosition, RaftDiskLog, entry_place};
use crate::LogError;

/// The room for entries that stays allocated after a burst.
const RETAINED_CAPACITY: usize = 64;

/// The terms of all entries of a log, and the contents of its last ones.
#[derive(Debug)]
pub(crate) struct EntryCache {
    /// The first entry of each term, in the order of the log.
    term_starts: Vec<LogPosition>,
    /// The entries from `first_cached` to the end of the log.
    cached: VecDeque<Entry>,
    first_cached: u64,
}

impl EntryCache {
    /// Returns the cache of a log that has no entry after this index.
    pub(crate) fn empty_after(index: u64) -> Self {
        Self { term_starts: Vec::new(), cached: VecDeque::new(), first_cached: index + 1 }
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.first_cached + self.cached.len() as u64 - 1
    }

    /// Returns the term of an entry, which must not have been compacted.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        let start = self.term_starts.iter().rfind(|start| start.index <= index)?;
        (index <= self.last_index()).then_some(start.term)
    }

    /// Adds an entry, in place of those from its index on.
    pub(super) fn append(&mut self, entry: Entry) {
        self.cached.truncate(self.count_before(entry.index));
        self.first_cached = self.first_cached.min(entry.index);
        self.term_starts.truncate(self.term_starts.partition_point(|start| start.index < entry.index));

        if self.term_starts.last().is_none_or(|start| start.term != entry.term) {
            self.term_starts.push(LogPosition { index: entry.index, term: entry.term });
        }
        self.cached.push_back(entry);
    }

    /// Leaves the contents of the entries up to this index to the disk.
    pub(crate) fn evict_through(&mut self, index: u64) {
        let count = self.count_before(index + 1);
        self.cached.drain(..count);
        self.first_cached += count as u64;

        if self.cached.is_empty() {
            self.cached.shrink_to(RETAINED_CAPACITY);
        }
    }

    /// Forgets the entries up to this index, which have been compacted.
    pub(super) fn remove_through(&mut self, index: u64) {
        self.evict_through(index);

        let begun = self.term_starts.partition_point(|start| start.index <= index + 1);
        self.term_starts.drain(..begun.saturating_sub(1));
    }

    /// Returns how many of the cached entries come before an index.
    pub(crate) fn count_before(&self, index: u64) -> usize {
        self.cached.partition_point(|entry| entry.index < index)
    }
}

impl RaftDiskLog {
    /// Returns the entries of a range within the log: as many as fit into `max_bytes`, but at least the first.
    pub(crate) fn read_entries(&self, range: Range<u64>, max_bytes: u64) -> Result<Vec<Entry>, LogError> {
        let mut entries = Vec::new();
        let mut bytes = 0;

        for index in range {
            let entry = match self.entries.cached.get(self.entries.count_before(index)) {
                Some(cached) if cached.index == index => cached.clone(),
                _ => self.read_stored_entry(index)?,
            };

            bytes += u64::from(entry.compute_size());
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    fn read_stored_entry(&self, index: u64) -> Result<Entry, LogError> {
        let txn = self.with(self.db.begin_read(), "read")?;
        let table = self.with(txn.open_table(ENTRIES_TABLE), "read")?;

        match self.with(table.get(index), "read")? {
            Some(sealed) => self.decode_entry(index, sealed.value()),
            None => Err(self.damaged(format!("entry {index} is missing"))),
        }
    }

    pub(super) fn decode_entry(&self, index: u64, sealed: &[u8]) -> Result<Entry, LogError> {
        let place = entry_place(index);
        self.decode(&place, &self.unseal(&place, sealed)?)
    }
}
