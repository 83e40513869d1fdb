//! Entries of the access log that wait to be written.
//!
//! A request only copies its texts here. Formatting many entries in a row costs a fraction of formatting each between
//! two system calls, when the code for it has left the CPU's caches.

use std::ops::Range;

use hoist_proto::spec::AccessEntry;

/// So that a few requests cannot displace the whole log.
const MAX_TEXT_BYTES: usize = 512;
/// How many entries are formatted for one write, and how many an empty batch keeps space for.
const USUAL_ENTRIES: usize = 512;
const USUAL_LINE_BYTES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct EntryBatch {
    /// Their texts are ranges of `texts`.
    entries: Vec<AccessEntry<Range<usize>>>,
    texts: Vec<u8>,
}

impl EntryBatch {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the bytes of memory that the entries take.
    pub fn size(&self) -> usize {
        size_of_val(self.entries.as_slice()) + self.texts.len()
    }

    pub fn push(&mut self, entry: &AccessEntry<&[u8]>) {
        self.entries.push(map_texts(entry, |text| {
            let start = self.texts.len();
            self.texts.extend_from_slice(&text[..text.len().min(MAX_TEXT_BYTES)]);
            start..self.texts.len()
        }));
    }

    /// Returns the entries as lines of JSON, several at a time.
    pub fn lines(&self) -> impl Iterator<Item = Vec<u8>> {
        self.entries.chunks(USUAL_ENTRIES).map(|entries| {
            let mut lines = Vec::with_capacity(entries.len() * USUAL_LINE_BYTES);
            for entry in entries {
                let entry = map_texts(entry, |range| valid_start(&self.texts[range.clone()]));
                serde_json::to_writer(&mut lines, &entry).expect("an entry has only texts and numbers");
                lines.push(b'\n');
            }
            lines
        })
    }

    pub fn clear(&mut self) {
        self.entries.clear();
        self.entries.shrink_to(USUAL_ENTRIES);

        self.texts.clear();
        self.texts.shrink_to(USUAL_ENTRIES * USUAL_LINE_BYTES);
    }
}

fn map_texts<'a, Old, New>(entry: &'a AccessEntry<Old>, mut convert: impl FnMut(&'a Old) -> New) -> AccessEntry<New> {
    AccessEntry {
        time: entry.time,
        client: convert(&entry.client),
        method: convert(&entry.method),
        host: convert(&entry.host),
        path: convert(&entry.path),
        status: entry.status,
        bytes: entry.bytes,
        micros: entry.micros,
        service: convert(&entry.service),
        task: convert(&entry.task),
        user_agent: convert(&entry.user_agent),
    }
}

/// Returns what comes before the first byte that is not UTF-8.
fn valid_start(text: &[u8]) -> &str {
    text.utf8_chunks().next().map_or("", |chunk| chunk.valid())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(batch: &EntryBatch) -> Vec<AccessEntry> {
        let text = String::from_utf8(batch.lines().flatten().collect()).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[test]
    fn entries_are_written_unchanged_and_in_order() {
        let entry = |number: u64| AccessEntry {
            time: "2026-01-02T03:04:05.678Z".parse().unwrap(),
            client: "192.0.2.1".to_owned(),
            method: "GET".to_owned(),
            host: "shop.test".to_owned(),
            path: format!("/{number}"),
            status: 200,
            bytes: number,
            micros: 7,
            service: "shop_web".to_owned(),
            task: String::new(),
            user_agent: "\"ä\"\t\\".to_owned(),
        };
        let entries: Vec<_> = (0..3 * USUAL_ENTRIES as u64).map(entry).collect();

        let mut batch = EntryBatch::default();
        for entry in &entries {
            batch.push(&map_texts(entry, String::as_bytes));
        }
        assert_eq!(written(&batch), entries);

        batch.clear();
        assert_eq!((batch.size(), batch.entries.capacity()), (0, USUAL_ENTRIES));
    }

    #[test]
    fn long_and_invalid_texts_are_cut() {
        let path = format!("/{}", "ä".repeat(MAX_TEXT_BYTES));
        let mut batch = EntryBatch::default();
        batch.push(&AccessEntry { path: path.as_bytes(), user_agent: b"curl\xff/8", ..AccessEntry::default() });

        let entry = written(&batch).remove(0);
        assert_eq!(entry.path, path[..MAX_TEXT_BYTES - 1]);
        assert_eq!(entry.user_agent, "curl");
    }
}
