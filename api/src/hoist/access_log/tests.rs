use std::{fs, io::Write, ops::Range, path::PathBuf};

use hoist_proto::{clock::Timestamp, spec::AccessEntry};

use super::{
    file::CHUNK_BYTES,
    pages::{AccessPage, AccessQuery, DISORDER_LINES, PageRequest, ReadPhase, read_page},
};

fn line(second: i64, host: &str) -> String {
    let time = Timestamp::from_second(second).unwrap();
    serde_json::to_string(&AccessEntry { time, host, ..AccessEntry::default() }).unwrap() + "\n"
}

fn lines(seconds: Range<i64>) -> String {
    seconds.map(|second| line(second, "shop.test")).collect()
}

/// Two files and their reader.
struct TestLog {
    _directory: tempfile::TempDir,
    paths: [PathBuf; 2],
    request: PageRequest,
    has_gap: bool,
}

impl TestLog {
    fn new(query: AccessQuery) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let paths = ["0", "1"].map(|name| directory.path().join(name));
        Self { _directory: directory, paths, request: PageRequest { query, ..PageRequest::default() }, has_gap: false }
    }

    fn append(&self, file: usize, text: &str) {
        let mut file = fs::File::options().create(true).append(true).open(&self.paths[file]).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    fn reuse(&self, file: usize, text: &str) {
        fs::write(&self.paths[file], text).unwrap();
    }

    fn page(&mut self) -> Vec<i64> {
        let AccessPage { entries, cursor, has_gap, .. } = read_page(&self.paths, self.request.clone()).unwrap();
        self.request.cursor = cursor;
        self.has_gap |= has_gap;
        entries.iter().map(|entry| entry.time.as_second()).collect()
    }

    fn rest(&mut self) -> Vec<i64> {
        let mut seconds = self.page();
        while self.request.cursor.phase != ReadPhase::AtEnd {
            seconds.extend(self.page());
        }
        seconds
    }
}

#[test]
fn following_returns_each_entry_once_although_files_are_reused() {
    let mut log = TestLog::new(AccessQuery::default());
    assert!(log.rest().is_empty());
    log.append(0, &lines(0..2));
    log.append(1, &lines(2..3));
    assert_eq!(log.rest(), [0, 1, 2]);

    log.append(1, &lines(3..4));
    log.reuse(0, &lines(4..8));
    assert_eq!(log.rest(), [3, 4, 5, 6, 7]);

    let halved = lines(8..9);
    log.reuse(1, &halved[..50]);
    assert!(log.rest().is_empty());
    log.append(1, &halved[50..]);
    assert_eq!(log.rest(), [8]);
    assert!(!log.has_gap);

    log.reuse(0, &lines(20..21));
    log.reuse(1, &lines(21..22));
    assert_eq!(log.rest(), [20, 21]);
    assert!(log.has_gap);
}

#[test]
fn a_file_that_is_reused_under_a_slow_reader_is_reported_as_a_gap() {
    let mut log = TestLog::new(AccessQuery::default());
    log.append(0, &lines(0..2000));
    log.append(1, &lines(2000..2001));
    assert!(log.page().len() < 2000);

    log.reuse(0, &lines(2001..4000));
    assert_eq!(log.rest(), [2000]);
    assert!(log.has_gap);
    assert_eq!(log.rest(), Vec::from_iter(2001..4000));
}

#[test]
fn a_tail_is_counted_and_read_without_the_rest_of_the_files() {
    let mut log = TestLog::new(AccessQuery { tail: Some(2000), ..AccessQuery::default() });
    log.append(1, &lines(0..1));
    fs::File::options().write(true).open(&log.paths[1]).unwrap().set_len(1 << 30).unwrap();
    log.append(1, &lines(1..3000));
    log.append(0, &lines(3000..4000));

    let first = log.page();
    assert_eq!(first.len() + log.request.cursor.counted as usize, 2000 + DISORDER_LINES);
    assert_eq!([first, log.rest()].concat(), Vec::from_iter(2000 - DISORDER_LINES as i64..4000));
}

#[test]
fn damage_loses_no_intact_entry_in_either_direction() {
    for tail in [None, Some(10)] {
        let mut log = TestLog::new(AccessQuery { tail, ..AccessQuery::default() });
        let zeros = "\0".repeat(3 * CHUNK_BYTES as usize - 20);
        let torn = &lines(9..10)[..60];
        log.append(0, &[torn, &lines(0..2), "[]\n\n", &zeros, &lines(2..4), torn].concat());
        assert_eq!(log.rest(), [0, 1, 2, 3]);

        log.append(0, &lines(4..5));
        assert_eq!(log.rest(), [4]);
    }
}

#[test]
fn since_and_a_wildcard_select_entries_that_are_out_of_order() {
    let since = Timestamp::from_second(50).ok();
    let mut log = TestLog::new(AccessQuery { host: Some("*.b.test".into()), since, tail: None });
    for (second, host) in [(50, "a.b.test"), (9, "a.b.test"), (51, "b.test"), (52, "x.a.b.test"), (53, "c.b.test")] {
        log.append(0, &line(second, host));
    }
    assert_eq!(log.rest(), [50, 53]);
}

#[test]
fn a_symbolic_link_is_not_followed() {
    let log = TestLog::new(AccessQuery::default());
    log.append(1, &lines(0..1));
    std::os::unix::fs::symlink(&log.paths[1], &log.paths[0]).unwrap();
    assert!(read_page(&log.paths, PageRequest::default()).is_err());
}
