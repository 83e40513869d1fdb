//! A transaction: reads see its own writes, and nothing takes effect before it is committed.

use std::{collections::HashMap, ops::Deref, sync::Arc};

use hoist_proto::clock::Timestamp;

use crate::{AnyRecord, Record, RecordChange, RecordIndex, RecordKind, StoreError, Tables};

/// Passed to the closure of [`crate::Store::update`]. It derefs to [`Tables`] for reading.
#[derive(Debug)]
pub struct Tx<'a> {
    tables: &'a mut Tables,
    /// The changes in the order in which they were made; `None` where a later change of the same record replaced one.
    changes: Vec<Option<RecordChange>>,
    touched: HashMap<RecordKey, TouchedRecord>,
    now: Timestamp,
    /// The version of the records that the transaction writes, until the commit assigns the real one.
    provisional: u64,
    committed: Option<u64>,
}

pub(crate) type RecordKey = (RecordKind, String);

/// The state of a record before the transaction wrote it.
#[derive(Debug)]
struct TouchedRecord {
    /// The record as it was before; `None` when it did not exist.
    before: Option<AnyRecord>,
    /// The version known to a caller that read the record before the transaction; 0 when it did not exist.
    version: u64,
    /// The position of the record's last change.
    change: usize,
}

impl Deref for Tx<'_> {
    type Target = Tables;
    fn deref(&self) -> &Tables {
        self.tables
    }
}

/// Undoes the writes of a transaction that did not finish.
impl Drop for Tx<'_> {
    fn drop(&mut self) {
        for ((kind, id), touched) in std::mem::take(&mut self.touched) {
            match touched.before {
                Some(object) => drop(self.tables.insert(object)),
                None => drop(self.tables.remove(kind, &id)),
            }
        }
    }
}

impl<'a> Tx<'a> {
    pub(crate) fn new(tables: &'a mut Tables, now: Timestamp, provisional: u64, committed: Option<u64>) -> Self {
        Self { tables, changes: Vec::new(), touched: HashMap::new(), now, provisional, committed }
    }

    /// Finishes the transaction: returns its changes, and keeps them in the tables.
    pub(crate) fn into_changes(mut self) -> Vec<RecordChange> {
        self.touched.clear();
        std::mem::take(&mut self.changes).into_iter().flatten().collect()
    }

    /// Returns the timestamp of the transaction's writes.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Returns the index of the last write that this transaction can see; `None` if the tables also held uncommitted
    /// changes.
    pub fn committed(&self) -> Option<u64> {
        self.committed
    }

    /// Whether nothing has been written.
    pub fn is_clean(&self) -> bool {
        self.changes.is_empty()
    }

    /// Writes a record: a new one if its version is 0, otherwise over the version that was read.
    pub fn put<T: Record>(&mut self, mut record: T) -> Result<(), StoreError> {
        let found = self.tables.get::<T>(record.id()).map(|record| record.meta().clone());
        let read = record.meta().version;
        let current = found.as_ref().map_or(0, |meta| meta.version);
        // A record that was read before this transaction wrote it is not outdated by that write.
        let own = || self.touched.get(&(T::KIND, record.id().to_string())).is_some_and(|t| t.version == read);
        if read != current && !own() {
            return Err(StoreError::Conflict { kind: T::KIND, id: record.id().to_string(), read, found: current });
        }
        if T::UNIQUE_NAME
            && let Some((_, name)) = record.keys().into_iter().find(|(index, _)| *index == RecordIndex::Name)
            && T::table(self.tables).by(RecordIndex::Name, name).any(|other| other.id() != record.id())
        {
            return Err(StoreError::NameTaken { kind: T::KIND, name: name.to_owned() });
        }
        let meta = record.meta_mut();
        meta.version = self.provisional;
        meta.updated = self.now;
        match found {
            Some(found) => meta.created = found.created,
            None => meta.created = self.now,
        }
        let id = record.id().to_string();
        let record = Arc::new(record);
        let before = T::table_mut(self.tables).insert(record.clone());
        let protocol = self.tables.protocol();
        self.record::<T>(id, before, |before| RecordChange::put(T::wrap(record), before, protocol));
        Ok(())
    }

    /// Changes the record with that id.
    pub fn modify<T: Record>(&mut self, id: &T::Id, change: impl FnOnce(&mut T)) -> Result<(), StoreError> {
        let Some(record) = self.tables.get::<T>(id) else {
            return Err(StoreError::NotFound { kind: T::KIND, id: id.to_string() });
        };
        let mut record = T::clone(record);
        change(&mut record);
        self.put(record)
    }

    /// Removes the record with that id.
    pub fn remove<T: Record>(&mut self, id: &T::Id) -> Result<(), StoreError> {
        let Some(before) = T::table_mut(self.tables).remove(id) else {
            return Err(StoreError::NotFound { kind: T::KIND, id: id.to_string() });
        };
        let id = id.to_string();
        self.record::<T>(id.clone(), Some(before), |_| RecordChange::Remove { kind: T::KIND, id });
        Ok(())
    }

    /// Adds a change; only the last one of a record has to be proposed.
    fn record<T: Record>(
        &mut self,
        id: String,
        before: Option<Arc<T>>,
        change: impl FnOnce(Option<&AnyRecord>) -> RecordChange,
    ) {
        let at = self.changes.len();
        let touched = self.touched.entry((T::KIND, id)).or_insert_with(|| TouchedRecord {
            version: before.as_ref().map_or(0, |record| record.meta().version),
            before: before.map(T::wrap),
            change: at,
        });
        if touched.change != at {
            self.changes[touched.change] = None;
            touched.change = at;
        }
        self.changes.push(Some(change(touched.before.as_ref())));
    }
}
