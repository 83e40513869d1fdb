use std::assert_matches;

use proptest::prelude::*;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};

use super::{LogPosition, LogWriteBatch, RaftDiskLog};
use crate::{LogBootstrap, LogError, SimulatedDisk};

fn entry(index: u64, term: u64, data: &[u8]) -> Entry {
    Entry { index, term, data: data.to_vec().into(), ..Entry::default() }
}

fn hard(term: u64, commit: u64) -> HardState {
    HardState { term, commit, ..HardState::default() }
}

fn all_entries(log: &RaftDiskLog) -> Vec<Entry> {
    log.read_entries(log.base.index + 1..log.last() + 1, raft::NO_LIMIT).unwrap()
}

fn append(log: &mut RaftDiskLog, entries: &[Entry]) {
    let last = entries.last().unwrap();
    log.write(&LogWriteBatch { entries, hard: Some(&hard(last.term, last.index)), ..LogWriteBatch::default() })
        .unwrap();
}

fn snapshot_at(index: u64, term: u64, bytes: usize) -> Snapshot {
    let mut snapshot = Snapshot::default();
    snapshot.set_data(vec![7; bytes].into());
    snapshot.mut_metadata().index = index;
    snapshot.mut_metadata().term = term;
    snapshot
}

#[test]
fn evicted_entries_and_their_terms_are_still_read() {
    let mut log = RaftDiskLog::on(&SimulatedDisk::default(), LogBootstrap::Alone).unwrap();
    let mut written: Vec<_> = (1..=100).map(|n| entry(n, n / 30 + 1, &[n as u8; 100])).collect();
    append(&mut log, &written);

    log.entries.evict_through(80);
    assert_eq!(log.entries.count_before(u64::MAX), 20);
    assert_eq!(all_entries(&log), written);
    assert_eq!(log.read_entries(79..101, 350).unwrap(), written[78..81]);
    assert_eq!(log.read_entries(5..101, 0).unwrap(), written[4..5]);

    // A new leader replaces the entries of one term and a part of another.
    written.truncate(84);
    written.push(entry(85, 9, b"new"));
    append(&mut log, &written[84..]);
    log.entries.evict_through(85);
    assert_eq!(log.entries.count_before(u64::MAX), 0);

    log.compact(&snapshot_at(84, 3, 10), LogPosition { index: 40, term: 2 }).unwrap();
    assert_eq!(all_entries(&log), written[40..]);
    for entry in &written[39..] {
        assert_eq!(log.term_at(entry.index).unwrap(), entry.term);
    }
    assert!(log.term_at(86).is_err());
    assert_eq!(log.entry_bytes, log.seal.seal("", &super::encode(&written[84])).len());
}

#[test]
fn a_write_costs_the_same_beside_a_large_snapshot() {
    let bytes_for_100_writes = |snapshot_bytes| {
        let disk = SimulatedDisk::default();
        let mut log = RaftDiskLog::on(&disk, LogBootstrap::Alone).unwrap();
        append(&mut log, &[entry(1, 1, b"")]);
        log.compact(&snapshot_at(1, 1, snapshot_bytes), LogPosition { index: 1, term: 1 }).unwrap();

        let before = disk.transferred_bytes();
        (2..102).for_each(|n| append(&mut log, &[entry(n, 1, &[0; 1000])]));
        disk.transferred_bytes() - before
    };

    let small = bytes_for_100_writes(10_000);
    let large = bytes_for_100_writes(2_000_000);
    assert!(large < small + small / 4, "{small} and {large} bytes");
}

#[test]
fn written_entries_survive_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = RaftDiskLog::open(dir.path(), LogBootstrap::Alone).unwrap();
    assert_eq!(log.conf.voters, [1]);
    log.write(&LogWriteBatch {
        entries: &[entry(1, 1, b"a"), entry(2, 1, b"b")],
        hard: Some(&hard(1, 1)),
        ..LogWriteBatch::default()
    })
    .unwrap();
    // A new leader's entry replaces one that was not committed.
    log.write(&LogWriteBatch { entries: &[entry(2, 2, b"c")], hard: Some(&hard(2, 2)), ..LogWriteBatch::default() })
        .unwrap();
    drop(log);
    let log = RaftDiskLog::open(dir.path(), LogBootstrap::Alone).unwrap();
    let data: Vec<_> = all_entries(&log).iter().map(|e| (e.index, e.term, e.data.to_vec())).collect();
    assert_eq!(data, [(1, 1, b"a".to_vec()), (2, 2, b"c".to_vec())]);
    assert_eq!((log.hard.term, log.hard.commit), (2, 2));
}

#[test]
fn compacted_log_starts_at_the_compaction_point() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = RaftDiskLog::open(dir.path(), LogBootstrap::Alone).unwrap();
    let entries: Vec<_> = (1..=10).map(|n| entry(n, 1, b"x")).collect();
    log.write(&LogWriteBatch { entries: &entries, hard: Some(&hard(1, 10)), ..LogWriteBatch::default() }).unwrap();
    let mut snapshot = raft::eraftpb::Snapshot::default();
    snapshot.set_data(b"tables".to_vec().into());
    snapshot.mut_metadata().index = 9;
    snapshot.mut_metadata().term = 1;
    log.compact(&snapshot, LogPosition { index: 6, term: 1 }).unwrap();
    drop(log);
    let log = RaftDiskLog::open(dir.path(), LogBootstrap::Alone).unwrap();
    assert_eq!(all_entries(&log).iter().map(|e| e.index).collect::<Vec<_>>(), [7, 8, 9, 10]);
    assert_eq!(log.term_at(6).unwrap(), 1);
    assert!(log.term_at(5).is_err());
    assert_eq!(log.read_snapshot().unwrap().get_data(), b"tables");
}

#[test]
fn log_cannot_be_opened_by_a_second_daemon() {
    let dir = tempfile::tempdir().unwrap();
    let _log = RaftDiskLog::open(dir.path(), LogBootstrap::Alone).unwrap();
    let err = RaftDiskLog::open(dir.path(), LogBootstrap::Alone).unwrap_err();
    assert_matches!(err, LogError::InUse { .. }, "{err}");
}

/// No secret from an entry is on the disk in plain text.
#[test]
fn records_are_encrypted_at_rest() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = RaftDiskLog::open(dir.path(), LogBootstrap::Alone).unwrap();
    log.write(&LogWriteBatch { entries: &[entry(1, 1, b"correct horse battery")], ..LogWriteBatch::default() })
        .unwrap();
    drop(log);
    let bytes = fs_err::read(dir.path().join("log.redb")).unwrap();
    assert!(!bytes.windows(13).any(|w| w == b"correct horse"));
}

/// Corrupting or truncating any part of the file results in a specific error or an older state, never in a panic or a
/// wrong entry.
#[test]
fn log_corruption_is_detected_and_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = RaftDiskLog::open(dir.path(), LogBootstrap::Alone).unwrap();
    for n in 1..=40 {
        log.write(&LogWriteBatch {
            entries: &[entry(n, 1, &[n as u8; 600])],
            hard: Some(&hard(1, n)),
            ..LogWriteBatch::default()
        })
        .unwrap();
    }
    drop(log);
    let path = dir.path().join("log.redb");
    let whole = fs_err::read(&path).unwrap();
    let mut refused = 0;
    for at in (0..whole.len()).step_by(whole.len() / 150) {
        for cut in [true, false] {
            let mut bytes = whole.clone();
            if cut {
                bytes.truncate(at);
            } else {
                for byte in bytes.iter_mut().skip(at).take(64) {
                    *byte ^= 0x5a;
                }
            }
            let copy = tempfile::tempdir().unwrap();
            fs_err::copy(dir.path().join("key"), copy.path().join("key")).unwrap();
            fs_err::write(copy.path().join("log.redb"), &bytes).unwrap();
            match std::panic::catch_unwind(|| RaftDiskLog::open(copy.path(), LogBootstrap::Alone)) {
                Ok(Ok(log)) => {
                    for (offset, e) in all_entries(&log).iter().enumerate() {
                        assert_eq!(e.index, offset as u64 + 1);
                        assert_eq!(e.data.to_vec(), vec![e.index as u8; 600], "entry {} after damage at {at}", e.index);
                    }
                }
                Ok(Err(err)) => {
                    refused += 1;
                    assert!(err.to_string().contains("log.redb"), "{err}");
                }
                Err(_) => panic!("opening panicked after damage at {at} (cut: {cut})"),
            }
        }
    }
    assert!(refused > 20, "{refused}");
}

#[test]
fn partially_created_log_is_recreated() {
    let dir = tempfile::tempdir().unwrap();
    drop(RaftDiskLog::open(dir.path(), LogBootstrap::Joining(7)).unwrap());
    // The power was cut before the file was renamed to its final name.
    let whole = std::fs::read(dir.path().join("log.redb")).unwrap();
    std::fs::remove_file(dir.path().join("log.redb")).unwrap();
    for cut in [0, 1, 320, whole.len() / 2] {
        std::fs::write(dir.path().join("log.redb.new"), &whole[..cut]).unwrap();
        let log = RaftDiskLog::open(dir.path(), LogBootstrap::Joining(8)).unwrap();
        assert_eq!((log.identity.id, log.last()), (8, 0));
        assert!(!dir.path().join("log.redb.new").exists());
        drop(log);
        std::fs::remove_file(dir.path().join("log.redb")).unwrap();
    }
}

#[test]
fn log_stores_the_index_of_the_last_membership_change() {
    let dir = tempfile::tempdir().unwrap();
    let conf = ConfState::from((vec![1, 2], vec![]));
    let mut log = RaftDiskLog::open(dir.path(), LogBootstrap::Alone).unwrap();
    assert_eq!(log.conf_index, 0);
    log.write(&LogWriteBatch { entries: &[entry(1, 1, b"")], conf: Some((&conf, 1)), ..LogWriteBatch::default() })
        .unwrap();
    drop(log);
    let log = RaftDiskLog::open(dir.path(), LogBootstrap::Alone).unwrap();
    assert_eq!((log.conf, log.conf_index), (conf, 1));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]
    /// A power cut at any moment, with any part of the unsynced writes lost, loses nothing that was acknowledged and
    /// adds nothing.
    #[test]
    fn a_power_cut_loses_nothing_acknowledged(
        before in 1..30_u64,
        size in 1..3000_usize,
        chance in proptest::collection::vec(any::<bool>(), 1..64),
    ) {
        let disk = SimulatedDisk::default();
        let mut log = RaftDiskLog::on(&disk, LogBootstrap::Alone).unwrap();
        for n in 1..=before {
            let e = [entry(n, 1, &vec![n as u8; size])];
            log.write(&LogWriteBatch { entries: &e, hard: Some(&hard(1, n)), ..LogWriteBatch::default() }).unwrap();
        }
        // The power is cut when the next write has been handed to the disk but not synced.
        let txn = log.begin().unwrap();
        {
            let mut table = txn.open_table(super::ENTRIES_TABLE).unwrap();
            table.insert(before + 1, log.seal.seal(&super::entry_place(before + 1), b"unfinished").as_slice()).unwrap();
        }
        let broken = disk.after_power_cut(&mut chance.iter().copied().cycle());
        drop(txn);
        let again = RaftDiskLog::on(&broken, LogBootstrap::Alone).unwrap();
        prop_assert_eq!(again.last(), before);
        for e in &all_entries(&again) {
            prop_assert_eq!(e.data.to_vec(), vec![e.index as u8; size]);
        }
    }
}

#[test]
fn frozen_records_open_whole() {
    hoist_frozen::check::<super::LogIdentity>("log-identity");
    hoist_frozen::check::<super::LogPosition>("log-position");
}
