//! Sorts without compiling the standard library's sort again for each call.
//!
//! That sort is generic over the items and the comparison. Here it sorts positions, so there is one copy.
//! Code whose speed depends on sorting, such as the scheduler, uses the original.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Stable sorts, as the methods of slices that begin with `sort`.
pub trait Order<T> {
    fn order(&mut self)
    where
        T: Ord;

    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Calls `key` for every comparison.
    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> Order<T> for [T] {
    fn order(&mut self)
    where
        T: Ord,
    {
        self.order_by(T::cmp);
    }

    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let sources = sorted_positions(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        rearrange(sources, &mut |a, b| self.swap(a, b));
    }
}

fn sorted_positions(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..length).collect();
    positions.sort_by(|a, b| compare(*a, *b));
    positions
}

/// Moves the item at `sources[n]` to position `n`, one cycle of the permutation after the other.
fn rearrange(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for first in 0..sources.len() {
        let mut at = first;
        while sources[at] != first {
            let source = std::mem::replace(&mut sources[at], at);
            swap(at, source);
            at = source;
        }
        sources[at] = at;
    }
}

/// Collects into B-trees by inserting. Their own `collect` sorts first, with a copy of the sort for each call.
pub trait Gather: Iterator + Sized {
    /// The last of several values with the same key is kept.
    fn into_map<K: Ord, V>(self) -> BTreeMap<K, V>
    where
        Self: Iterator<Item = (K, V)>,
    {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }

    fn into_set(self) -> BTreeSet<Self::Item>
    where
        Self::Item: Ord,
    {
        let mut set = BTreeSet::new();
        for item in self {
            set.insert(item);
        }
        set
    }

    /// Stops at the first error.
    fn try_into_map<K: Ord, V, E>(self) -> Result<BTreeMap<K, V>, E>
    where
        Self: Iterator<Item = Result<(K, V), E>>,
    {
        let mut map = BTreeMap::new();
        for entry in self {
            let (key, value) = entry?;
            map.insert(key, value);
        }
        Ok(map)
    }
}

impl<I: Iterator> Gather for I {}

/// Generates the code for the most common B-trees here, where every other crate finds it.
#[doc(hidden)]
pub fn shared_code(text: &str) {
    fn with<K: Ord + Clone, V: Clone + Default>(key: K) {
        let mut map = BTreeMap::new();
        map.insert(key.clone(), V::default());
        map.entry(key.clone()).or_default();
        map.clone().remove(&key);
        let mut set = BTreeSet::new();
        set.insert(key.clone());
        set.clone().remove(&key);
    }
    with::<_, String>(text.to_owned());
    with::<_, u64>(text.to_owned());
    with::<_, &str>(text);
    with::<_, usize>(text.len());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_list_is_ordered_as_the_library_sorts_it() {
        for length in 0..7u32 {
            for digits in 0..4usize.pow(length) {
                let mut ours: Vec<_> = (0..length).map(|at| (digits / 4usize.pow(at) % 4, at)).collect();
                let mut theirs = ours.clone();
                ours.order_by_key(|(key, _)| *key);
                theirs.sort_by_key(|(key, _)| *key);
                assert_eq!(ours, theirs);
            }
        }
    }

    #[test]
    fn maps_are_gathered_as_they_are_collected() {
        let entries = [(2, "a"), (1, "b"), (2, "c")];
        assert_eq!(entries.into_iter().into_map(), BTreeMap::from(entries));
        assert_eq!([2, 1, 2].into_iter().into_set(), BTreeSet::from([1, 2]));
        assert_eq!([Ok((1, 1)), Err("first"), Err("second")].into_iter().try_into_map(), Err("first"));
    }
}
