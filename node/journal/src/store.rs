//! Keeps a journal's file and its index in step.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use hoist_proto::clock::Timestamp;
use hoist_timeline::{Entry, EntryKind};

use crate::{
    error::JournalError,
    file::{Extent, LineFile},
    fold::Row,
    ids::IdSet,
    index::{Slot, name_key, nanos, timestamp},
    line::{Batch, Line, Record, Stamp},
    queue::shorten,
    retention,
    select::{FoldedEntry, Page, Selection},
    slots::SlotList,
};

const MAX_BATCH_BYTES: u64 = 256 << 10;
/// A peer's stamp is stored after this many records. Those since then are fetched again after a restart.
const STAMP_INTERVAL: usize = 100;
const RANGES_PER_LINE: usize = 1000;

/// An open journal.
pub struct Store {
    file: LineFile,
    slots: SlotList,
    present: IdSet,
    notes: Notes,
    damaged_lines: usize,
    origin: u64,
    last_sequence: u64,
    last_stamp: Stamp,
}

/// What a journal knows besides its records.
#[derive(Clone, Default)]
struct Notes {
    cluster: Option<String>,
    peers: BTreeMap<String, PeerProgress>,
    removed: IdSet,
    thinned: BTreeMap<EntryKind, Timestamp>,
}

#[derive(Clone, Default)]
struct PeerProgress {
    stamp: Stamp,
    /// The number of records since a stamp was stored.
    unstored: usize,
}

impl Store {
    /// Reads a journal, and skips its damaged lines.
    pub fn open(directory: &Path) -> Result<Self, JournalError> {
        let mut slots = SlotList::default();
        let mut present = IdSet::default();
        let mut notes = Notes::default();
        let mut damaged_lines = 0;

        let visit = |extent, bytes: &[u8]| match Line::decode(bytes) {
            Some(Line::Record(record)) if !present.contains(record.origin, record.sequence) => {
                present.insert(record.origin, record.sequence, record.sequence);
                slots.push(Slot::new(&record, extent));
                slots.spill(directory);
            }
            Some(line) => notes.apply(line),
            None => damaged_lines += 1,
        };
        let file = LineFile::open(directory, visit).map_err(JournalError::Read)?;

        if damaged_lines > 0 {
            // The peers may still have those lines.
            notes.peers.clear();
        }

        // Tools that read JSON numbers as floats keep 53 bits.
        let random = || u64::from_le_bytes(hoist_toolbox::random()) >> 12;
        Ok(Self {
            file,
            slots,
            present,
            notes,
            damaged_lines,
            origin: random(),
            last_sequence: 0,
            last_stamp: random(),
        })
    }

    pub fn file(&self) -> &LineFile {
        &self.file
    }

    #[cfg(test)]
    pub fn slots_in_memory(&self) -> usize {
        self.slots.count_in_memory()
    }

    pub fn damaged_lines(&self) -> usize {
        self.damaged_lines
    }

    /// Adds one of this node's own entries.
    pub fn record(&mut self, entry: Entry) -> Result<(), JournalError> {
        self.last_sequence += 1;

        let cluster = self.notes.cluster.clone();
        self.append(Record { stamp: 0, origin: self.origin, sequence: self.last_sequence, cluster, entry })
    }

    fn append(&mut self, record: Record) -> Result<(), JournalError> {
        self.last_stamp += 1;
        let record = Record { stamp: self.last_stamp, ..record };
        let extent = self.push(&Line::Record(Box::new(record.clone())))?;

        self.present.insert(record.origin, record.sequence, record.sequence);
        self.slots.push(Slot::new(&record, extent));
        Ok(())
    }

    fn push(&mut self, line: &Line) -> Result<Extent, JournalError> {
        Ok(self.file.push(&line.encode()?))
    }

    fn note(&mut self, line: Line) -> Result<(), JournalError> {
        self.push(&line)?;
        self.notes.apply(line);
        Ok(())
    }

    pub fn set_cluster(&mut self, cluster: Option<String>) -> Result<(), JournalError> {
        if self.notes.cluster == cluster { Ok(()) } else { self.note(Line::Membership { cluster }) }
    }

    /// Returns how far a peer's journal has been copied.
    pub fn stamp_of(&self, peer: &str) -> Option<Stamp> {
        self.notes.peers.get(peer).map(|progress| progress.stamp)
    }

    pub fn retain_peers(&mut self, keep: impl Fn(&str) -> bool) {
        self.notes.peers.retain(|peer, _| keep(peer));
    }

    /// Returns the records that follow a stamp; the first ones if the stamp is unknown.
    pub fn export(&self, after: Option<Stamp>, cluster: &str) -> Result<Batch, JournalError> {
        let cluster = name_key(Some(cluster));
        let known = after.map_or(Ok(None), |stamp| self.slots.position_of(stamp)).map_err(JournalError::Read)?;

        let mut records = Vec::new();
        let mut bytes = 0;
        for block in self.slots.blocks_from(known.map_or(0, |index| index + 1)) {
            for slot in block.map_err(JournalError::Read)?.iter().filter(|slot| slot.is_visible_in(cluster)) {
                if bytes >= MAX_BATCH_BYTES {
                    return Ok(Batch { records, more: true });
                }
                bytes += slot.extent.length;
                records.push(self.read(slot)?);
            }
        }
        Ok(Batch { records, more: false })
    }

    /// Adds those of a peer's records that are new here. `after` is the stamp with which they were requested.
    pub fn import(&mut self, peer: String, after: Option<Stamp>, batch: Batch) -> Result<(), JournalError> {
        let Some(stamp) = batch.records.last().map(|record| record.stamp) else { return Ok(()) };
        let count = batch.records.len();

        for mut record in batch.records {
            if ![&self.present, &self.notes.removed].iter().any(|ids| ids.contains(record.origin, record.sequence)) {
                shorten(&mut record.entry);
                self.append(record)?;
            }
        }

        // Another request was faster, or this journal was wiped meanwhile.
        if self.stamp_of(&peer) != after {
            return Ok(());
        }

        let progress = self.notes.peers.entry(peer.clone()).or_default();
        progress.stamp = stamp;
        progress.unstored += count;
        if progress.unstored < STAMP_INTERVAL { Ok(()) } else { self.note(Line::Copied { peer, stamp }) }
    }

    pub fn page(&self, selection: &Selection) -> Result<Page, JournalError> {
        let cluster = name_key(self.notes.cluster.as_deref());
        let matches = selection.matcher();
        let slots =
            self.slots.filtered(|slot| slot.is_visible_in(cluster) && matches(slot)).map_err(JournalError::Read)?;

        let (rows, next) = selection.rows(&slots);
        let entries = rows.iter().rev().map(|row| self.read_row(row)).collect::<Result<_, _>>()?;

        let beginning = next.map(|next| timestamp(next.time)).or(selection.since);
        let mut thinned = self.notes.thinned.clone();
        thinned.retain(|kind, until| selection.has_kind(*kind) && Some(*until) >= beginning);

        Ok(Page { entries, next, thinned })
    }

    fn read_row(&self, row: &Row<'_>) -> Result<FoldedEntry, JournalError> {
        let last = self.read(row.last)?.entry;
        let time = timestamp(row.first.position.time);

        Ok(FoldedEntry { count: row.count, last_time: last.time, entry: Entry { time, ..last } })
    }

    fn read(&self, slot: &Slot) -> Result<Record, JournalError> {
        match Line::decode(&self.file.read(slot.extent).map_err(JournalError::Read)?) {
            Some(Line::Record(record)) if record.stamp == slot.stamp => Ok(*record),
            _ => Err(JournalError::Changed),
        }
    }

    /// Writes new lines, within the limit of size.
    pub fn write(&mut self, max_size: u64, expiry: Timestamp) -> Result<(), JournalError> {
        if self.file.size() > max_size {
            // The free quarter spreads the cost of rewriting over many entries.
            self.compact(max_size / 4 * 3, expiry)?;
        }

        self.file.write().map_err(JournalError::Write)?;
        if self.damaged_lines > 0 {
            self.compact(u64::MAX, expiry)?;
        }

        self.slots.spill(self.file.directory());
        Ok(())
    }

    pub fn take_unsynced(&mut self) -> Option<Arc<fs_err::File>> {
        self.file.take_unsynced()
    }

    pub fn has_entries_before(&self, time: Timestamp) -> Result<bool, JournalError> {
        let time = nanos(time);
        let earlier = self.slots.filtered(|slot| slot.position.time < time).map_err(JournalError::Read)?;
        Ok(!earlier.is_empty())
    }

    /// Rewrites the file without the records that have expired or do not fit into this size.
    pub fn compact(&mut self, size: u64, expiry: Timestamp) -> Result<(), JournalError> {
        self.file.check_space(size.min(self.file.size())).map_err(JournalError::Write)?;

        let slots = self.slots.filtered(|_| true).map_err(JournalError::Read)?;
        let (mut kept, notes) = self.choose(&slots, size, nanos(expiry))?;
        self.file.rewrite(kept.iter().map(|slot| slot.extent), &notes.encode()?).map_err(JournalError::Write)?;
        tracing::info!(kept = kept.len(), removed = slots.len() - kept.len(), "compacted the timeline's journal");

        self.present = IdSet::default();
        let mut offset = 0;
        for Slot { extent, position, .. } in &mut kept {
            extent.offset = offset;
            offset += extent.length;
            self.present.insert(position.origin, position.sequence, position.sequence);
        }

        self.slots = kept.into();
        self.slots.spill(self.file.directory());
        self.notes = notes;
        self.damaged_lines = 0;
        self.file.sync_directories().map_err(JournalError::Write)
    }

    /// Returns the records that stay, and the notes after the removal of the others.
    fn choose(&self, slots: &[Slot], size: u64, expiry: i64) -> Result<(Vec<Slot>, Notes), JournalError> {
        let mut notes = self.notes.clone();
        notes.removed.retain_origins_of(&self.present);

        let mut used: u64 = notes.encode()?.iter().map(|line| line.len() as u64).sum();
        let mut stays = vec![false; slots.len()];
        for index in retention::by_worth(slots, expiry) {
            used += slots[index].extent.length;
            stays[index] = used <= size;
        }

        let mut kept = Vec::new();
        for (slot, stays) in slots.iter().zip(stays) {
            let position = slot.position;
            if stays {
                kept.push(*slot);
                continue;
            }

            notes.removed.insert(position.origin, position.sequence, position.sequence);
            if position.time >= expiry {
                notes.apply(Line::Thinned { kind: slot.kind, until: timestamp(position.time) });
            }
        }
        Ok((kept, notes))
    }
}

impl Notes {
    fn apply(&mut self, line: Line) {
        match line {
            Line::Record(_) => {}
            Line::Membership { cluster } => {
                self.cluster = cluster;
                self.peers.clear();
            }
            Line::Copied { peer, stamp } => {
                self.peers.insert(peer, PeerProgress { stamp, unstored: 0 });
            }
            Line::Removed { origin, ranges } => {
                ranges.into_iter().for_each(|(first, last)| self.removed.insert(origin, first, last));
            }
            Line::Thinned { kind, until } => {
                let newest = self.thinned.entry(kind).or_insert(until);
                *newest = until.max(*newest);
            }
        }
    }

    fn encode(&self) -> serde_json::Result<Vec<Vec<u8>>> {
        let mut lines = vec![Line::Membership { cluster: self.cluster.clone() }];
        lines.extend(self.peers.iter().map(|(peer, copied)| Line::Copied { peer: peer.clone(), stamp: copied.stamp }));
        lines.extend(self.thinned.iter().map(|(kind, until)| Line::Thinned { kind: *kind, until: *until }));
        for (origin, ranges) in self.removed.ranges() {
            lines.extend(ranges.chunks(RANGES_PER_LINE).map(|part| Line::Removed { origin, ranges: part.to_vec() }));
        }

        lines.iter().map(Line::encode).collect()
    }
}
