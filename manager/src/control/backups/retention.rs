//! Decides which backups are removed. Nothing else removes any, and in doubt a backup stays.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::{
    clock::Timestamp,
    spec::{BackupPart, StateSnapshot},
};
use jiff::SignedDuration;

use super::catalog::{Catalog, CatalogEntry};

/// Backups stay this long whatever `keep` says: damage is often noticed only after the next one.
const RECENT: SignedDuration = SignedDuration::from_hours(48);
const KEPT_STATES: [(&str, u32); 2] = [("last", 10), ("daily", 7)];

pub(super) struct Retention {
    pub(super) origin: String,
    /// The `keep` of the data that may be thinned out, by its name.
    pub(super) rules: BTreeMap<String, BTreeMap<String, u32>>,
    /// The ids of the snapshots that have passed a drill.
    pub(super) proven: BTreeSet<String>,
    pub(super) now: Timestamp,
}

impl Retention {
    /// Returns the snapshots of the sets that none of their parts needs.
    pub(super) fn expired<'a>(&self, catalog: &'a Catalog) -> Vec<&'a CatalogEntry> {
        let is_own = |entry: &&CatalogEntry| entry.set().origin == self.origin;

        let mut needed: BTreeSet<&String> = BTreeSet::new();
        for mut series in catalog.grouped_by(BackupPart::series).into_values() {
            series.retain(is_own);
            needed.extend(self.needed_in(&series).into_iter().map(|entry| &entry.set().id));
        }

        let old = catalog.entries.iter().filter(|entry| self.now.duration_since(entry.set().moment) > RECENT);
        old.filter(is_own).filter(|entry| !needed.contains(&entry.set().id)).collect()
    }

    fn needed_in<'a>(&self, series: &[&'a CatalogEntry]) -> Vec<&'a CatalogEntry> {
        let newest = series.last().filter(|newest| newest.is_good());
        let rule = newest.and_then(|newest| self.rules.get(&newest.part().name())).filter(|rule| !rule.is_empty());
        let Some(rule) = rule else { return series.to_vec() };

        // The rule applies to each rank alone, so that no backup takes the place of a better one. One by hand is often
        // made because something has gone wrong.
        let ranks: [fn(&CatalogEntry) -> bool; 3] =
            [|entry| entry.is_good() && entry.set().is_scheduled, CatalogEntry::is_good, |entry| entry.is_complete];

        let mut needed = Vec::from_iter(series.iter().copied().rfind(|entry| self.proven.contains(&entry.snapshot.id)));
        for has_rank in ranks {
            let ranked: Vec<&CatalogEntry> = series.iter().copied().filter(|entry| has_rank(entry)).collect();
            for (period, count) in rule {
                needed.extend(last_of_periods(&ranked, |entry| entry.set().moment, period, *count));
            }
        }
        needed
    }

    /// Returns the ids of the snapshots of this cluster's state that are no longer needed.
    pub(super) fn expired_states(&self, states: &[StateSnapshot]) -> Vec<String> {
        let mut own: Vec<&StateSnapshot> = states.iter().filter(|state| state.origin == self.origin).collect();
        own.sort_by_key(|state| state.time);

        let needed =
            KEPT_STATES.map(|(period, count)| last_of_periods(&own, |state| state.time, period, count)).concat();
        own.retain(|state| !needed.contains(state) && self.now.duration_since(state.time) > RECENT);
        own.iter().map(|state| state.id.clone()).collect()
    }
}

/// Returns the last item of each of the latest periods that have any, in UTC. The items are sorted by time.
fn last_of_periods<'a, T>(items: &[&'a T], time_of: fn(&T) -> Timestamp, period: &str, count: u32) -> Vec<&'a T> {
    let format = match period {
        "hourly" => "%Y-%j %H",
        "daily" => "%Y-%j",
        "weekly" => "%G-%V",
        "monthly" => "%Y-%m",
        "yearly" => "%Y",
        _ => "%s.%f",
    };

    let mut newest_first: Vec<&T> = items.iter().rev().copied().collect();
    newest_first.dedup_by_key(|item| time_of(item).strftime(format).to_string());
    newest_first.truncate(count as usize);
    newest_first
}
