//! Moves the contents of small entries into common buffers.
//!
//! Entries stay in memory long after the work that they record. If each had its own allocations, they would fragment
//! the memory that a large deployment has used, and prevent it from being returned to the system.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use raft::eraftpb::Entry;

/// How many entries share a buffer.
const ENTRIES_PER_BUFFER: usize = 32;
/// Entries above this size fill their own pages, so they are not moved.
const MAX_GATHERED_BYTES: usize = 16 << 10;

/// Gathers the last entries if the newest one completes a group.
pub(super) fn gather_last_group(entries: &mut VecDeque<Entry>) {
    if !entries.back().is_some_and(|entry| entry.index.is_multiple_of(ENTRIES_PER_BUFFER as u64)) {
        return;
    }
    let group = entries.iter_mut().rev().take(ENTRIES_PER_BUFFER);
    let parts: Vec<&mut Bytes> = group
        .flat_map(|entry| [&mut entry.data, &mut entry.context])
        .filter(|part| part.len() <= MAX_GATHERED_BYTES)
        .collect();
    let mut buffer = BytesMut::with_capacity(parts.iter().map(|part| part.len()).sum());
    parts.iter().for_each(|part| buffer.extend_from_slice(part));
    let mut buffer = buffer.freeze();
    for part in parts {
        *part = buffer.split_to(part.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gathered_entries_are_unchanged_and_contiguous() {
        let entry = |index: u64| Entry {
            index,
            data: vec![index as u8; if index == 40 { MAX_GATHERED_BYTES + 1 } else { index as usize % 7 }].into(),
            context: index.to_be_bytes().to_vec().into(),
            ..Entry::default()
        };
        let mut entries = VecDeque::new();
        for index in 5..=70 {
            entries.push_back(entry(index));
            gather_last_group(&mut entries);
        }
        assert_eq!(entries, (5..=70).map(entry).collect::<VecDeque<_>>());
        let (earlier, later) = (&entries[45 - 5], &entries[46 - 5]);
        assert_eq!(later.context.as_ptr_range().end, earlier.data.as_ptr());
    }
}
