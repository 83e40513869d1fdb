//! Chooses the records to remove when the cache is too large. Only decides; nothing is removed here.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, HashSet};

use super::{CacheRecords, StepRecord};
use crate::PruneOptions;

/// Counts what still refers to each part of the trees, while records are removed one after the other.
struct CacheRefCounts<'a> {
    all: &'a CacheRecords,
    /// For each link, the number of records that end with it and of links directly above it.
    links: HashMap<&'a str, usize>,
    /// For each layer, the number of links that have it: a linked copy may use the layer of another step.
    layers: HashMap<&'a str, usize>,
}

impl<'a> CacheRefCounts<'a> {
    fn new(all: &'a CacheRecords) -> Self {
        let mut uses = Self { all, links: HashMap::new(), layers: HashMap::new() };
        for record in all.steps.values() {
            let mut next = Some(record.tree.as_str());
            while let Some(id) = next {
                let count = uses.links.entry(id).or_default();
                *count += 1;
                if *count > 1 {
                    break;
                }
                let link = all.links.get(id);
                if let Some(own) = link.and_then(|link| link.own.as_deref()) {
                    *uses.layers.entry(own).or_default() += 1;
                }
                next = link.and_then(|link| link.below.as_deref());
            }
        }
        uses
    }

    /// Returns whether removing a record would remove its layer, or it has none.
    fn is_free(&self, record: &StepRecord) -> bool {
        let once = |counts: &HashMap<&str, usize>, key: &str| counts.get(key).is_none_or(|count| *count <= 1);
        record.own.as_deref().is_none_or(|own| once(&self.links, &record.tree) && once(&self.layers, own))
    }

    /// Accounts for a removed record; returns the layers whose reference count was decremented.
    fn remove(&mut self, record: &'a StepRecord) -> Vec<&'a str> {
        let (mut next, mut fewer) = (Some(record.tree.as_str()), Vec::new());
        while let Some(id) = next {
            let link = self.all.links.get(id);
            let own = link.and_then(|link| link.own.as_deref());
            fewer.extend(own);
            let Some(count) = self.links.get_mut(id) else { break };
            *count -= 1;
            if *count > 0 {
                break;
            }
            if let Some(count) = own.and_then(|own| self.layers.get_mut(own)) {
                *count -= 1;
            }
            next = link.and_then(|link| link.below.as_deref());
        }
        fewer
    }
}

/// Returns the keys of the records to evict, in order of removal.
///
/// Removing a record frees space only if no other record builds on it, so such records come first, starting with the
/// least useful. A record's usefulness grows with its build time and use count, and shrinks with its size and the time
/// since its last use.
pub(crate) fn select_for_eviction(
    all: &CacheRecords,
    options: &PruneOptions,
    in_use: &dyn Fn(&str) -> bool,
    now: i64,
) -> Vec<String> {
    let mut total: u64 = all.steps.values().map(|record| record.size).sum();
    let mut uses = CacheRefCounts::new(all);
    let busy = all.with_layer(in_use);
    let mut left: HashSet<&String> = all
        .steps
        .iter()
        .filter(|(key, record)| {
            let old = options.unused_for.is_none_or(|age| now - record.last_used_at >= age.cast_signed());
            let meant = (options.ids.is_empty() || options.ids.contains(key))
                && (options.kinds.is_empty() || options.kinds.contains(&record.kind));
            old && meant && !busy.contains(key.as_str())
        })
        .map(|(key, _)| key)
        .collect();
    // Positive floating-point numbers have the same order as their bits, which can be compared with `Ord`.
    let ranked = |key| Reverse((usefulness(&all.steps[key], now).to_bits(), key));
    let mut makers: HashMap<&str, Vec<&String>> = HashMap::new();
    let mut free = BinaryHeap::new();
    for &key in &left {
        let record = &all.steps[key];
        if let Some(own) = record.own.as_deref() {
            makers.entry(own).or_default().push(key);
        }
        if uses.is_free(record) {
            free.push(ranked(key));
        }
    }
    let mut chosen = Vec::new();
    while options.keep.is_none_or(|keep| total > keep) {
        let Some(Reverse((_, key))) = free.pop() else { break };
        if !left.remove(key) {
            continue;
        }
        let record = &all.steps[key];
        total = total.saturating_sub(record.size);
        for layer in uses.remove(record) {
            let makers = makers.get(layer).into_iter().flatten();
            free.extend(
                makers.filter(|key| left.contains(*key) && uses.is_free(&all.steps[**key])).map(|key| ranked(*key)),
            );
        }
        chosen.push(key.clone());
    }
    chosen
}

fn usefulness(record: &StepRecord, now: i64) -> f64 {
    const SECONDS_PER_HOUR: f64 = 3600.0;
    const MIB: f64 = 1_048_576.0;
    let age = (now - record.last_used_at).max(0) as f64 + SECONDS_PER_HOUR;
    let saved = (record.took as f64 + 1.0) * (record.uses as f64 + 1.0);
    saved / age / (record.size as f64 + MIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::cache::tree::SavedLink;

    /// Records of trees with these layers, oldest first.
    fn records<const N: usize>(steps: [(&str, &[&str], StepRecord); N]) -> CacheRecords {
        let mut all = CacheRecords::default();
        for (key, layers, mut record) in steps {
            let mut below = None;
            for layer in layers {
                let own = Some((*layer).to_owned());
                let link = SavedLink { key: String::new(), own, created_at: 0, below };
                below = Some(link.id());
                all.links.insert(link.id(), link);
            }
            record.tree = below.unwrap();
            all.steps.insert(key.to_owned(), record);
        }
        all
    }

    fn record(own: &str, took: u64, uses: u64, last_used_at: i64) -> StepRecord {
        StepRecord { own: Some(own.to_owned()), size: 100, took, uses, last_used_at, ..StepRecord::default() }
    }

    #[test]
    fn least_useful_leaf_records_are_evicted_first() {
        let records = records([
            ("base", &["1"], record("1", 10, 9, 900)),
            ("useful", &["1", "2"], record("2", 60_000, 5, 1000)),
            ("useless", &["1", "3"], record("3", 10, 0, 0)),
        ]);
        let choose =
            |keep| select_for_eviction(&records, &PruneOptions { keep, ..PruneOptions::default() }, &|_| false, 1000);
        assert!(choose(Some(300)).is_empty());
        assert_eq!(choose(Some(200)), ["useless"]);
        assert_eq!(choose(Some(199)), ["useless", "useful"]);
        assert_eq!(choose(None), ["useless", "useful", "base"]);
        let kept = super::select_for_eviction(&records, &PruneOptions::default(), &|layer| layer == "1", 1000);
        assert!(kept.is_empty());
    }

    #[test]
    fn layer_is_evicted_after_the_linked_copy_that_uses_it() {
        let copy = StepRecord { own: None, size: 0, ..record("", 60_000, 9, 1000) };
        let records = records([("first", &["1", "2"], record("2", 1, 0, 0)), ("again", &["3", "2"], copy)]);
        let choose = |options| select_for_eviction(&records, &options, &|_| false, 1000);
        assert_eq!(choose(PruneOptions::default()), ["again", "first"]);
        assert!(choose(PruneOptions { ids: vec!["first".into()], ..PruneOptions::default() }).is_empty());
    }
}
