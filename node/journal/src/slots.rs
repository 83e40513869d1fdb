//! The slots of a journal's index. All but the newest are in a file, so that memory does not grow with the journal.
//!
//! The file has no name and is never synced: the index is rebuilt from the journal at each start.

use std::{borrow::Cow, fs::File, io, os::unix::fs::FileExt as _, path::Path};

use hoist_timeline::{EntryKind, Severity};
use rustix::fs::{Mode, OFlags};

use crate::{
    file::Extent,
    index::{Position, Slot},
    line::Stamp,
};

const SLOTS_PER_BLOCK: usize = 128;
const SLOT_WORDS: usize = 13;
const BLOCK_BYTES: usize = SLOTS_PER_BLOCK * size_of::<StoredSlot>();

type StoredSlot = [[u8; 8]; SLOT_WORDS];

/// Slots in the order of the journal's file, in blocks.
#[derive(Default)]
pub struct SlotList {
    file: Option<File>,
    stored_blocks: usize,
    /// The last block, which is longer than the others while the file cannot be written.
    newest: Vec<Slot>,
}

impl From<Vec<Slot>> for SlotList {
    fn from(newest: Vec<Slot>) -> Self {
        Self { newest, ..Self::default() }
    }
}

impl SlotList {
    pub fn push(&mut self, slot: Slot) {
        self.newest.push(slot);
    }

    #[cfg(test)]
    pub fn count_in_memory(&self) -> usize {
        self.newest.len()
    }

    /// Moves all full blocks to a file in this directory. They stay in memory if that fails.
    pub fn spill(&mut self, directory: &Path) {
        if self.newest.len() >= SLOTS_PER_BLOCK
            && let Err(error) = self.write_full_blocks(directory)
        {
            tracing::debug!(%error, "cannot move the timeline's index to the disk");
        }
    }

    fn write_full_blocks(&mut self, directory: &Path) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file,
            None => {
                let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
                self.file.insert(rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR)?.into())
            }
        };

        let (blocks, rest) = self.newest.as_chunks::<SLOTS_PER_BLOCK>();
        for (number, block) in (self.stored_blocks..).zip(blocks) {
            let stored: Vec<StoredSlot> = block.iter().map(encode).collect();
            file.write_all_at(stored.as_flattened().as_flattened(), (number * BLOCK_BYTES) as u64)?;
        }

        self.stored_blocks += blocks.len();
        self.newest = rest.to_vec();
        Ok(())
    }

    /// Returns the blocks from the one with this slot on, the first one without the slots before it.
    pub fn blocks_from(&self, start: usize) -> impl Iterator<Item = io::Result<Vec<Slot>>> {
        let first = (start / SLOTS_PER_BLOCK).min(self.stored_blocks);

        (first..=self.stored_blocks).map(move |number| {
            let skipped = start.saturating_sub(number * SLOTS_PER_BLOCK);
            Ok(self.block(number)?.get(skipped..).unwrap_or_default().to_vec())
        })
    }

    /// Returns the slots that meet a condition.
    pub fn filtered(&self, is_wanted: impl Fn(&Slot) -> bool) -> io::Result<Vec<Slot>> {
        let mut wanted = Vec::new();
        for number in 0..=self.stored_blocks {
            wanted.extend(self.block(number)?.iter().filter(|slot| is_wanted(slot)));
        }
        Ok(wanted)
    }

    /// Returns the number of the last slot with this stamp. Peers usually ask for one of the newest.
    pub fn position_of(&self, stamp: Stamp) -> io::Result<Option<usize>> {
        for number in (0..=self.stored_blocks).rev() {
            if let Some(place) = self.block(number)?.iter().rposition(|slot| slot.stamp == stamp) {
                return Ok(Some(number * SLOTS_PER_BLOCK + place));
            }
        }
        Ok(None)
    }

    fn block(&self, number: usize) -> io::Result<Cow<'_, [Slot]>> {
        let Some(file) = self.file.as_ref().filter(|_| number < self.stored_blocks) else {
            return Ok(Cow::Borrowed(&self.newest));
        };

        let mut stored = vec![StoredSlot::default(); SLOTS_PER_BLOCK];
        file.read_exact_at(stored.as_flattened_mut().as_flattened_mut(), (number * BLOCK_BYTES) as u64)?;
        Ok(stored.iter().map(decode).collect())
    }
}

fn encode(slot: &Slot) -> StoredSlot {
    let words = [
        slot.extent.offset,
        slot.extent.length,
        slot.stamp,
        slot.position.time.cast_unsigned(),
        slot.position.origin,
        slot.position.sequence,
        slot.cluster,
        slot.project,
        slot.node,
        slot.user,
        slot.content,
        join(slot.project_family, slot.subject_family),
        join(slot.kind as u32, slot.severity as u32),
    ];
    words.map(u64::to_ne_bytes)
}

fn decode(stored: &StoredSlot) -> Slot {
    let [offset, length, stamp, time, origin, sequence, cluster, project, node, user, content, families, class] =
        stored.map(u64::from_ne_bytes);
    let (project_family, subject_family) = split(families);
    let (kind, severity) = split(class);

    let kind = EntryKind::ALL.into_iter().find(|known| *known as u32 == kind);
    let severity = [Severity::Info, Severity::Warning].into_iter().find(|known| *known as u32 == severity);
    Slot {
        extent: Extent { offset, length },
        stamp,
        position: Position { time: time.cast_signed(), origin, sequence },
        kind: kind.unwrap_or(EntryKind::Other),
        severity: severity.unwrap_or(Severity::Error),
        cluster,
        project,
        node,
        user,
        content,
        project_family,
        subject_family,
    }
}

fn join(high: u32, low: u32) -> u64 {
    u64::from(high) << 32 | u64::from(low)
}

fn split(word: u64) -> (u32, u32) {
    ((word >> 32) as u32, word as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(number: usize) -> Slot {
        let value = |field: u64| number as u64 * 100 + field;
        Slot {
            extent: Extent { offset: value(1), length: value(2) },
            stamp: number as u64,
            position: Position { time: -value(3).cast_signed(), origin: value(4), sequence: value(5) },
            kind: EntryKind::ALL.get(number % (EntryKind::ALL.len() + 1)).copied().unwrap_or(EntryKind::Other),
            severity: [Severity::Info, Severity::Warning, Severity::Error][number % 3],
            cluster: value(6),
            project: value(7),
            node: value(8),
            user: value(9),
            content: u64::MAX - value(10),
            project_family: u32::MAX - number as u32,
            subject_family: number as u32,
        }
    }

    #[test]
    fn slots_are_the_same_on_the_disk_and_in_memory() {
        let root = tempfile::tempdir().unwrap();
        let all: Vec<Slot> = (0..1000).map(slot).collect();

        for (directory, in_memory) in [(root.path(), 1000 % SLOTS_PER_BLOCK), (&root.path().join("missing"), 1000)] {
            let mut list = SlotList::default();
            for slot in &all {
                list.push(*slot);
                list.spill(directory);
            }
            assert_eq!(list.count_in_memory(), in_memory);
            assert_eq!(list.filtered(|_| true).unwrap(), all);

            for start in [0, 1, SLOTS_PER_BLOCK, 500, 999, 1000] {
                let rest: Vec<Slot> = list.blocks_from(start).flat_map(Result::unwrap).collect();
                assert_eq!(rest, all[start..]);
                assert_eq!(list.position_of(start as u64).unwrap(), (start < 1000).then_some(start));
            }
        }
        assert_eq!(fs_err::read_dir(root.path()).unwrap().count(), 0);
    }
}
