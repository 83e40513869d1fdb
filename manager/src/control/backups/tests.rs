use std::collections::BTreeSet;

use hoist_proto::{
    clock::Timestamp,
    spec::{BackupHistory, BackupPart, BackupSet, SnapshotNote, StoredSnapshot},
};
use jiff::SignedDuration;
use proptest::prelude::*;

use super::{
    catalog::{Catalog, Lineage},
    retention::Retention,
    status::Timetable,
    subject::Subject,
};

const NOW: i64 = 24 * 30;

fn hour(number: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_hours(number)
}

/// Returns a backup of `data`, whose id is its hour. `traits` has words for how it differs from a good scheduled one.
fn backup(at: i64, traits: &str) -> StoredSnapshot {
    let origin = ["earlier", "other", "third"].into_iter().find(|origin| traits.contains(origin)).unwrap_or("own");
    let set = BackupSet {
        id: at.to_string(),
        origin: if traits.contains("unmarked") { String::new() } else { origin.to_owned() },
        moment: hour(at),
        parts: if traits.contains("half") { 2 } else { 1 },
        is_scheduled: !traits.contains("by hand"),
        is_suspect: traits.contains("suspect"),
    };
    let part = BackupPart::named_volume(if traits.contains("log") { "log" } else { "data" });
    let note = SnapshotNote { set, part, bytes: Some(1 << 20), is_dump: false, labels: Default::default() };
    StoredSnapshot { id: at.to_string(), note }
}

fn catalog(backups: &[(i64, &str)]) -> Catalog {
    let lineage = Lineage { origin: "own".into(), earlier: vec!["earlier".into()], ..Lineage::default() };
    let mut catalog = Catalog::default();
    catalog.add("offsite", backups.iter().map(|(at, traits)| backup(*at, traits)).collect(), &lineage, hour(NOW));
    catalog
}

fn removed(backups: &[(i64, &str)], period: &str, count: u32) -> Vec<i64> {
    let retention = Retention {
        origin: "own".into(),
        rules: [("data".into(), [(period.into(), count)].into())].into(),
        proven: backups.iter().filter(|(_, traits)| traits.contains("proven")).map(|(at, _)| at.to_string()).collect(),
        now: hour(NOW),
    };
    retention.expired(&catalog(backups)).iter().map(|entry| entry.snapshot.id.parse().unwrap()).collect()
}

fn restored(backups: &[(i64, &str)]) -> Result<String, String> {
    let choice = catalog(backups).choose(&Subject::Data("data".into())).map_err(|error| error.to_string())?;
    Ok(choice.entries[0].snapshot.id.clone())
}

#[test]
fn keep_takes_the_last_backup_of_each_period() {
    let backups = [3, 5, 27, 29, 200, 202].map(|at| (at, ""));

    assert_eq!(removed(&backups, "last", 3), [3, 5, 27]);
    assert_eq!(removed(&backups, "hourly", 5), [3]);
    assert_eq!(removed(&backups, "daily", 3), [3, 27, 200]);
    assert_eq!(removed(&backups, "weekly", 4), [3, 5, 27, 200]);
    assert_eq!(removed(&backups, "monthly", 4), [3, 5, 27, 29, 200]);
}

#[test]
fn a_backup_stays_unless_one_of_the_same_cluster_is_at_least_as_good() {
    for (backups, why) in [
        (&[(NOW - 47, ""), (NOW, "")][..], "it is recent"),
        (&[(3, ""), (17, "by hand")], "one by hand follows the night's"),
        (&[(3, ""), (5, ""), (17, "suspect")], "the newest has shrunk"),
        (&[(3, ""), (5, ""), (17, "half")], "the newest is incomplete"),
        (&[(3, ""), (17, "other")], "the newer one is another cluster's"),
        (&[(1, "other"), (2, "earlier"), (3, "unmarked"), (17, "")], "they are not its own"),
        (&[(3, "proven"), (17, "")], "it has passed the last drill"),
        (&[(3, "half"), (3, "half log"), (17, "half"), (17, "half log")], "the other volume keeps all"),
        (&[(3, ""), (90_000, "")], "the other one is from a wrong clock"),
    ] {
        assert_eq!(removed(backups, "last", 1), [0; 0], "{why}");
    }
}

#[test]
fn a_restore_takes_the_newest_good_backup_of_its_own_cluster() {
    for worse in ["suspect", "half", "other", "unmarked"] {
        assert_eq!(restored(&[(1, ""), (2, "earlier"), (3, worse), (90_000, "")]).unwrap(), "2", "{worse}");
    }
    assert_eq!(restored(&[(1, "unmarked"), (2, "other")]).unwrap(), "2");
    assert_eq!(restored(&[(1, "half")]).unwrap(), "1");

    for doubtful in ["third", "suspect"] {
        assert!(restored(&[(1, "other"), (2, doubtful)]).unwrap_err().contains("--origin"), "{doubtful}");
    }
}

#[test]
fn data_has_shrunk_if_it_has_lost_more_than_half() {
    let shrinkage = |bytes| catalog(&[(1, "")]).shrinkage(&BackupPart::named_volume("data"), bytes, false);

    assert_eq!(shrinkage(1 << 19), None);
    assert!(shrinkage((1 << 19) - 1).unwrap().contains("has shrunk"));
    assert_eq!(shrinkage(0).unwrap(), "data is empty");
}

proptest! {
    #[test]
    fn worse_backups_never_cause_the_removal_of_a_good_one(
        good in prop::collection::btree_set(0..NOW / 2, 1..20),
        worse in prop::collection::btree_map(0..NOW / 2, prop::sample::select(&["suspect", "half", "other", "by hand"][..]), 0..20),
        period in prop::sample::select(&["last", "daily", "weekly"][..]),
        count in 1..5u32,
    ) {
        let mut backups: Vec<(i64, &str)> = good.iter().map(|at| (at * 2, "")).collect();
        let alone = BTreeSet::from_iter(removed(&backups, period, count));
        backups.extend(worse.iter().map(|(at, traits)| (at * 2 + 1, *traits)));

        prop_assert!(removed(&backups, period, count).iter().all(|at| at % 2 == 1 || alone.contains(at)));
        prop_assert!(!alone.contains(&(good.last().unwrap() * 2)));
    }
}

#[test]
fn backups_go_on_after_a_clock_was_far_ahead() {
    let due = |since, failed| {
        let history = BackupHistory { succeeded: Some(since), failed };
        Timetable { cron: Some("0 * * * *"), since, history, may_retry: true }.status(hour(10)).due
    };

    assert_eq!(due(hour(11), None), Some(hour(12)));
    assert_eq!(due(hour(9000), None), Some(hour(10)));
    assert_eq!(due(hour(1), Some((hour(9000), "full".into()))), Some(hour(10)));
}
