//! Tests of whole journals.

use std::{path::PathBuf, sync::Arc, time::Duration};

use hoist_proto::clock::{Clock as _, ManualClock};
use hoist_timeline::{Entry, EntryKind, Recorder as _};
use tempfile::TempDir;

use crate::{Journal, JournalLimits, Selection, file::FILE_NAME, line::Line, queue::MAX_QUEUED_ENTRIES, store::Store};

const DAY: Duration = Duration::from_hours(24);
const SMALL: u64 = 64 << 10;
const LOSS: &str = "has lost entries of the timeline";

struct TestNode {
    root: TempDir,
    clock: Arc<ManualClock>,
    limits: JournalLimits,
    journal: Journal,
}

impl TestNode {
    fn new() -> Self {
        Self::with_size(JournalLimits::default().max_size)
    }

    fn with_size(max_size: u64) -> Self {
        let root = tempfile::tempdir().unwrap();
        let clock = Arc::new(ManualClock::at_millis(1_800_000_000_000));
        let limits = JournalLimits { max_size, ..JournalLimits::default() };
        let journal = Journal::new(root.path(), "n".into(), limits, clock.clone());
        Self { root, clock, limits, journal }
    }

    fn file(&self) -> PathBuf {
        self.root.path().join("timeline").join(FILE_NAME)
    }

    /// Loses what has not been flushed.
    fn crash(&mut self) {
        self.journal = Journal::new(self.root.path(), "n".into(), self.limits, self.clock.clone());
    }

    async fn restart(&mut self) {
        self.journal.flush().await.unwrap();
        self.crash();
    }

    fn record_in(&self, kind: EntryKind, project: &str, what: &str) {
        self.clock.advance(Duration::from_secs(1));
        self.journal.accept(Entry::new(self.clock.now(), kind, format!("project {project}"), what).in_project(project));
    }

    /// Records each word. A prefix makes it an entry about a node, or about another project.
    fn record(&self, words: &str) {
        for word in words.split(' ') {
            match word.split_once(':') {
                Some(("node", what)) => self.record_in(EntryKind::Node, "", what),
                Some((project, what)) => self.record_in(EntryKind::Crash, project, what),
                None => self.record_in(EntryKind::Crash, "shop", word),
            }
        }
    }

    /// Returns how many records were sent.
    async fn copy_from(&self, peer: &Self, cluster: &str) -> usize {
        let name = peer.root.path().display().to_string();
        let mut sent = 0;
        loop {
            let after = self.journal.stamp_of(name.clone()).await.unwrap();
            let batch = peer.journal.export(after, cluster.into()).await.unwrap();
            let more = batch.more;
            sent += batch.records.len();

            self.journal.import(name.clone(), after, batch).await.unwrap();
            if !more {
                return sent;
            }
        }
    }

    async fn story(&self) -> String {
        self.story_in_pages(10_000).await
    }

    async fn story_in_pages(&self, limit: usize) -> String {
        let mut words = Vec::new();
        let mut before = None;
        loop {
            let page = self.journal.page(Selection { limit, before, ..Selection::default() }).await.unwrap();
            for row in page.entries {
                words.insert(
                    0,
                    if row.count > 1 { format!("{}*{}", row.entry.what, row.count) } else { row.entry.what },
                );
            }

            before = page.next;
            if before.is_none() {
                return words.join(" ");
            }
        }
    }
}

#[test]
fn frozen_records_open_whole() {
    hoist_frozen::check::<Line>("timeline");
}

#[tokio::test]
async fn folding_keeps_the_order_of_an_incident_on_pages_of_any_size() {
    for (recorded, shown) in [
        ("a a b", "a*2 b"),
        ("down up down up", "down up down up"),
        ("a b a b a b a b", "a*4 b*4"),
        ("a a a fix a a", "a*3 fix a*2"),
        ("a a a blog:fix a a", "a*5 fix"),
        ("a a a node:lost a a", "a*3 lost a*2"),
    ] {
        let node = TestNode::new();
        node.record(recorded);

        assert_eq!(node.story().await, shown);
        assert_eq!(node.story_in_pages(1).await, shown);
    }
}

#[tokio::test]
async fn loop_gets_a_new_row_after_a_pause_or_many_other_rows() {
    let node = TestNode::new();
    node.record("a a a a");
    node.clock.advance(DAY);
    node.record("a a a a");
    assert_eq!(node.story().await, "a*4 a*4");

    (0..60).for_each(|run| node.record(&format!("ci:{run}")));
    node.record("a");
    assert!(node.story().await.ends_with("59 a"));
}

#[tokio::test]
async fn entries_arrive_once_on_any_path_and_after_a_power_cut() {
    let [mut worker, mut first, second] = [(); 3].map(|()| TestNode::new());
    worker.record("a");
    worker.journal.flush().await.unwrap();
    worker.record("unsynced");
    first.copy_from(&worker, "c").await;

    worker.crash();
    worker.record("b");
    second.copy_from(&worker, "c").await;
    first.copy_from(&worker, "c").await;
    assert_eq!(first.story().await, "a unsynced b");

    second.copy_from(&first, "c").await;
    first.restart().await;
    first.copy_from(&second, "c").await;
    assert_eq!([first.story().await, second.story().await], ["a unsynced b"; 2]);
}

#[tokio::test]
async fn copying_resumes_after_a_restart() {
    let [worker, mut manager] = [(); 2].map(|()| TestNode::new());
    (0..2000).for_each(|_| worker.record("a"));
    assert_eq!(manager.copy_from(&worker, "c").await, 2000);

    manager.restart().await;
    assert_eq!(manager.copy_from(&worker, "c").await, 0);
    assert_eq!(manager.story().await, "a*2000");
}

#[test]
fn index_in_memory_does_not_grow_with_the_journal() {
    let root = tempfile::tempdir().unwrap();
    let now = ManualClock::at_millis(1_800_000_000_000).now();
    let mut store = Store::open(root.path()).unwrap();

    for _ in 0..1030 {
        store.record(Entry::new(now, EntryKind::Release, "project shop", "released")).unwrap();
    }
    store.write(u64::MAX, now).unwrap();
    assert_eq!(store.slots_in_memory(), 6);

    store.compact(u64::MAX, now).unwrap();
    assert_eq!(store.slots_in_memory(), 6);

    let reopened = Store::open(root.path()).unwrap();
    let page = reopened.page(&Selection { limit: 10, ..Selection::default() }).unwrap();
    assert_eq!((reopened.slots_in_memory(), page.entries[0].count), (6, 1030));
}

#[tokio::test]
async fn another_cluster_gets_no_entries_of_the_former_one() {
    let [mut node, manager] = [(); 2].map(|()| TestNode::new());
    node.record("alone");
    node.restart().await;
    node.journal.set_cluster(Some("old".into()));
    node.restart().await;
    node.record("private");
    node.journal.set_cluster(None);
    assert_eq!(node.story().await, "alone private");

    node.journal.set_cluster(Some("new".into()));
    node.record("joined");
    manager.copy_from(&node, "new").await;
    assert_eq!([node.story().await, manager.story().await], ["alone joined"; 2]);
}

#[tokio::test]
async fn damaged_lines_are_reported_once_and_copied_again() {
    let [mut node, peer] = [(); 2].map(|()| TestNode::new());
    node.record("a b c");
    peer.copy_from(&node, "c").await;
    node.restart().await;

    let text = fs_err::read_to_string(node.file()).unwrap().replace("\"a\"", "\0\0\0");
    fs_err::write(node.file(), &text[..text.len() - 9]).unwrap();
    node.clock.advance(DAY);
    node.restart().await;
    assert_eq!(node.story().await, format!("b {LOSS}"));

    node.copy_from(&peer, "c").await;
    assert_eq!(node.story().await, format!("a b c {LOSS}"));
}

#[tokio::test]
async fn journal_that_is_deleted_while_open_begins_again() {
    let mut node = TestNode::new();
    node.record("a");
    node.journal.flush().await.unwrap();

    fs_err::remove_dir_all(node.file().parent().unwrap()).unwrap();
    node.record("b");
    node.restart().await;
    assert_eq!(node.story().await, format!("b {LOSS}"));
}

#[tokio::test]
async fn entries_that_cannot_be_written_are_shown_and_written_later() {
    let mut node = TestNode::new();
    fs_err::remove_dir(node.root.path()).unwrap();
    node.record("a");
    node.journal.flush().await.unwrap_err();
    assert_eq!(node.story().await, "a");

    fs_err::create_dir(node.root.path()).unwrap();
    node.restart().await;
    assert_eq!(node.story().await, "a");
}

#[tokio::test]
async fn overflow_is_reported_and_long_texts_are_cut() {
    let node = TestNode::new();
    node.record(&"ä".repeat(100_000));
    (0..MAX_QUEUED_ENTRIES).for_each(|_| node.record("a"));

    assert_eq!(node.story().await, format!("{}… a*9999 {LOSS}", "ä".repeat(498)));
}

#[tokio::test]
async fn crash_loop_and_busy_ci_do_not_evict_rare_entries() {
    let mut node = TestNode::with_size(SMALL);
    let peer = TestNode::new();
    node.record("node:lost rare blog:once");
    (0..20).for_each(|_| node.record_in(EntryKind::Release, "shop", "released"));

    for run in 0..1000 {
        node.record("loop");
        node.record_in(EntryKind::Release, &format!("ci-{run}"), "tested");
        if run % 50 == 49 {
            peer.copy_from(&node, "c").await;
            node.journal.flush().await.unwrap();
            assert!(fs_err::metadata(node.file()).unwrap().len() <= SMALL);
        }
    }

    node.restart().await;
    let story = node.story().await;
    assert!(story.starts_with("lost rare once released*20 "), "{story}");

    let page = node.journal.page(Selection { limit: 1000, ..Selection::default() }).await.unwrap();
    assert_eq!(Vec::from_iter(page.thinned.into_keys()), [EntryKind::Release, EntryKind::Crash]);
    assert_eq!(page.entries[0].last_time, node.clock.now());

    // What was evicted does not return from a larger journal.
    node.copy_from(&peer, "c").await;
    assert_eq!(node.story().await, story);
}

#[tokio::test]
async fn expired_entries_are_deleted_only_once_the_clock_has_stayed() {
    let node = TestNode::new();
    let is_stored = || fs_err::read_to_string(node.file()).unwrap().contains("ancient");
    node.record("ancient");
    let before_jump = node.clock.now();

    node.clock.advance(DAY * 100);
    node.record("new");
    node.journal.flush().await.unwrap();
    node.journal.expire(before_jump).await.unwrap();
    assert_eq!(node.story().await, "new");
    assert!(is_stored());

    node.journal.expire(node.clock.now()).await.unwrap();
    assert_eq!(node.story().await, "new");
    assert!(!is_stored());
}

#[test]
fn limits_are_parsed_and_checked() {
    let parse = |text| hoist_toolbox::json::from_str::<JournalLimits>(text).map_err(|error| error.to_string());
    assert_eq!(parse(r#"{"max-age": "1d", "max-size": "64k"}"#), Ok(JournalLimits { max_age: DAY, max_size: SMALL }));

    for (text, message) in [
        (r#"{"max-age": "0s"}"#, "such as 90d"),
        (r#"{"max-size": 5}"#, "64k to 1g"),
        (r#"{"size": "1m"}"#, "max-size"),
        ("false", "max-age"),
    ] {
        assert!(parse(text).unwrap_err().contains(message), "{text}: {:?}", parse(text));
    }
}
