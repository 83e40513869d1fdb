//! The backups that targets have: which are good, which are this cluster's, and which a restore takes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use hoist_proto::{
    clock::{MAX_CLOCK_CORRECTION, Timestamp},
    spec::{BackupPart, BackupSet, StoredSnapshot},
    unit::format_bytes,
};
use hoist_store::Tables;
use hoist_toolbox::json::digest;

use super::subject::{Subject, list};
use crate::{control::ControlError, tasks::saturating_add_time};

const ORIGIN_LENGTH: usize = 8;
/// Data has shrunk sharply if it has lost more than half of its size, and more than this.
const MIN_SHRINKAGE_BYTES: u64 = 1024;

/// Which backups a cluster takes for its own.
#[derive(Debug, Clone, Default)]
pub(super) struct Lineage {
    /// That of its present generation. A copy of the cluster that was restored elsewhere has another.
    pub(super) origin: String,
    /// Those before its recoveries. It prefers their backups, but never removes them: their cluster may still run.
    pub(super) earlier: Vec<String>,
    /// The volumes that it has backed up before backups had an origin.
    pub(super) unmarked_volumes: BTreeSet<String>,
}

impl Lineage {
    pub(super) fn of(tables: &Tables) -> Self {
        let Some(cluster) = tables.cluster() else { return Self::default() };
        let origin_of = |generation| format!("{:.ORIGIN_LENGTH$}", digest(&(&cluster.id, generation)));

        let mut earlier: Vec<String> = [0].iter().chain(&cluster.generations).map(origin_of).collect();
        let unmarked = tables.automation().into_iter().flat_map(|automation| automation.backups.keys().cloned());
        Self { origin: earlier.pop().unwrap_or_default(), earlier, unmarked_volumes: unmarked.collect() }
    }

    fn includes(&self, snapshot: &StoredSnapshot) -> bool {
        let origin = &snapshot.note.set.origin;
        *origin == self.origin
            || self.earlier.contains(origin)
            || origin.is_empty() && self.unmarked_volumes.contains(&snapshot.note.part.source)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CatalogEntry {
    pub(super) target: String,
    pub(super) snapshot: StoredSnapshot,
    /// Whether the target has all snapshots of its set.
    pub(super) is_complete: bool,
    pub(super) is_own: bool,
}

impl CatalogEntry {
    pub(super) fn part(&self) -> &BackupPart {
        &self.snapshot.note.part
    }

    pub(super) fn set(&self) -> &BackupSet {
        &self.snapshot.note.set
    }

    pub(super) fn is_good(&self) -> bool {
        self.is_complete && !self.set().is_suspect
    }

    fn flaw(&self) -> &'static str {
        if self.is_complete {
            "is suspect, since some data of its moment is empty or has shrunk sharply"
        } else {
            "lacks other data of its moment"
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Catalog {
    /// The oldest first.
    pub(super) entries: Vec<CatalogEntry>,
}

/// The snapshots to restore, with what the user should know about that choice.
#[derive(Debug, Default)]
pub(super) struct Choice {
    pub(super) entries: Vec<CatalogEntry>,
    pub(super) warnings: Vec<String>,
}

impl Catalog {
    pub(super) fn add(&mut self, target: &str, snapshots: Vec<StoredSnapshot>, lineage: &Lineage, now: Timestamp) {
        let mut counts: HashMap<String, usize> = HashMap::new();
        for snapshot in &snapshots {
            *counts.entry(snapshot.note.set.id.clone()).or_default() += 1;
        }

        self.entries.extend(snapshots.into_iter().map(|snapshot| CatalogEntry {
            target: target.to_owned(),
            is_complete: counts[&snapshot.note.set.id] >= snapshot.note.set.parts,
            is_own: lineage.includes(&snapshot),
            snapshot,
        }));

        // One from a clock that was far ahead would otherwise be the newest for years.
        let latest_credible = saturating_add_time(now, MAX_CLOCK_CORRECTION);
        self.entries.sort_by_cached_key(|entry| {
            (entry.set().moment <= latest_credible, entry.set().moment, entry.part().series())
        });
    }

    pub(super) fn find_subject(&self, name: &str) -> Result<Option<Subject>, ControlError> {
        Subject::find(name, &self.entries.iter().map(CatalogEntry::part).collect::<Vec<_>>())
    }

    pub(super) fn grouped_by(&self, key: fn(&BackupPart) -> String) -> BTreeMap<String, Vec<&CatalogEntry>> {
        let mut groups: BTreeMap<String, Vec<&CatalogEntry>> = BTreeMap::new();
        self.entries.iter().for_each(|entry| groups.entry(key(entry.part())).or_default().push(entry));
        groups
    }

    /// Says why a new backup of a part must not take the place of the last good one, if so. Another cluster's counts while
    /// this one has none, because a service may have been started before its data was restored.
    pub(super) fn shrinkage(&self, part: &BackupPart, bytes: u64, is_dump: bool) -> Option<String> {
        let last = self.last_good(part, is_dump)?;
        let name = part.series();

        match last.snapshot.note.bytes {
            Some(0) => None,
            _ if bytes == 0 => Some(format!("{name} is empty")),
            Some(before) if bytes < before / 2 && before - bytes > MIN_SHRINKAGE_BYTES => {
                let whose = if last.is_own { "" } else { " in another cluster's backup" };
                Some(format!("{name} has shrunk from {}{whose} to {}", format_bytes(before), format_bytes(bytes)))
            }
            _ => None,
        }
    }

    pub(super) fn last_good(&self, part: &BackupPart, is_dump: bool) -> Option<&CatalogEntry> {
        let series = part.series();
        let comparable = self.entries.iter().filter(|entry| entry.is_good() && entry.snapshot.note.is_dump == is_dump);
        comparable.filter(|entry| entry.part().series() == series).max_by_key(|entry| entry.is_own)
    }

    /// Returns the best snapshot of each part of a subject.
    pub(super) fn choose(&self, subject: &Subject) -> Result<Choice, ControlError> {
        let mut candidates = self.clone();
        candidates.keep_one_origin(subject)?;

        let mut choice = Choice::default();
        let mut passed_over = BTreeSet::new();
        let by_name = candidates.grouped_by(BackupPart::name);
        for series in candidates.grouped_by(BackupPart::series).values() {
            let Some((chosen, newest)) = best(series).zip(series.last()) else { continue };
            // A series ends when its service gets a second replica, or loses it.
            let latest = by_name.get(&chosen.part().name()).and_then(|entries| best(entries));
            let has_ended = latest.is_some_and(|latest| latest.part().has_siblings != chosen.part().has_siblings);
            if has_ended || !subject.covers(chosen.part()) {
                continue;
            }

            if !std::ptr::eq(chosen, *newest) {
                choice.warnings.push(format!(
                    "the newer backup {:.8} of {} {}; to take it all the same, name its id",
                    newest.snapshot.id,
                    newest.part().series(),
                    newest.flaw()
                ));
                passed_over.insert(chosen.part().series());
            }
            choice.take(chosen);
        }

        choice.warnings.extend(mismatch(&choice.entries, &passed_over));
        choice.warnings.extend(self.newer_of_other_origin(&choice.entries));
        Ok(choice)
    }

    /// Nothing tells the backups of a rehearsal from those that this cluster has made in a generation that it has forgotten.
    fn newer_of_other_origin(&self, chosen: &[CatalogEntry]) -> Option<String> {
        let own = chosen.iter().filter(|entry| entry.is_own);
        let moments: HashMap<String, Timestamp> =
            own.map(|entry| (entry.part().series(), entry.set().moment)).collect();

        let mut others = self.entries.iter().filter(|entry| !entry.is_own && entry.is_good());
        let newer =
            others.rfind(|entry| moments.get(&entry.part().series()).is_some_and(|own| entry.set().moment > *own))?;
        Some(format!(
            "the newer backup {:.8} of {} is from another cluster, or from before a recovery; to take it, name its id",
            newer.snapshot.id,
            newer.part().series()
        ))
    }

    /// Never guesses between two clusters: one of them may be a rehearsal.
    fn keep_one_origin(&mut self, subject: &Subject) -> Result<(), ControlError> {
        let mut concerned: Vec<&CatalogEntry> =
            self.entries.iter().filter(|entry| subject.covers(entry.part())).collect();
        let has_own = concerned.iter().any(|entry| entry.is_own);
        if concerned.iter().any(|entry| entry.is_own && entry.is_good()) || concerned.iter().all(|entry| entry.is_own) {
            self.entries.retain(|entry| entry.is_own);
            return Ok(());
        }

        concerned.retain(|entry| has_own || !entry.set().origin.is_empty());
        let newest: BTreeMap<&str, &CatalogEntry> =
            concerned.iter().map(|entry| (entry.set().origin.as_str(), *entry)).collect();
        if newest.len() < 2 {
            return Ok(());
        }

        let describe = |(origin, entry): (&str, &CatalogEntry)| {
            let whose = if entry.is_own { "this cluster, " } else { "" };
            format!("{origin} ({whose}last at {:.0} on {})", entry.set().moment, entry.part().node_name)
        };
        Err(ControlError::Conflict(format!(
            "several clusters have made these backups: {}; choose one with --origin, or name an id from \"hoist backup ls\"",
            list(newest.into_iter().map(describe))
        )))
    }

    /// Returns what the replicas of a snapshot's data have written elsewhere at the same moment.
    pub(super) fn mates<'a>(&'a self, of: &'a CatalogEntry) -> impl Iterator<Item = &'a CatalogEntry> {
        let shares_replica = |other: &BackupPart| {
            let mut common =
                other.owners.iter().filter(|owner| of.part().owners.iter().any(|own| own.replica == owner.replica));
            common.any(|owner| owner.replica.slot != 0 || other.node_name == of.part().node_name)
        };
        let same_set = self.entries.iter().filter(|other| other.set().id == of.set().id && other.target == of.target);
        same_set.filter(move |other| shares_replica(other.part()))
    }
}

/// Returns the newest of the best.
fn best<'a>(entries: &[&'a CatalogEntry]) -> Option<&'a CatalogEntry> {
    entries.iter().copied().max_by_key(|entry| (entry.is_good(), entry.is_complete))
}

impl Choice {
    pub(super) fn take(&mut self, entry: &CatalogEntry) {
        if self.entries.iter().any(|taken| taken.snapshot.id == entry.snapshot.id) {
            return;
        }

        let id = &entry.snapshot.id;
        let origin = &entry.set().origin;
        if !entry.is_good() {
            self.warnings.push(format!("backup {id:.8} {}", entry.flaw()));
        }
        if !entry.is_own && !origin.is_empty() {
            let node = &entry.part().node_name;
            self.warnings.push(format!("backup {id:.8} was made by another cluster (origin {origin}, node {node})"));
        }
        self.entries.push(entry.clone());
    }
}

/// Says that some data comes from an earlier run than the rest, because the newest backups of these series were passed over.
fn mismatch(chosen: &[CatalogEntry], passed_over: &BTreeSet<String>) -> Option<String> {
    let (earlier, latest): (Vec<_>, Vec<_>) =
        chosen.iter().partition(|entry| passed_over.contains(&entry.part().series()));
    let old = earlier.into_iter().min_by_key(|entry| entry.set().moment)?;
    let new = latest.into_iter().max_by_key(|entry| entry.set().moment)?;

    (old.set().moment < new.set().moment).then(|| {
        format!(
            "{} is as of {:.0} and {} as of {:.0}, so they may not match; to take all from one time, add --at",
            old.part().series(),
            old.set().moment,
            new.part().series(),
            new.set().moment
        )
    })
}
