//! The map.

use std::{
    borrow::Borrow,
    mem,
    ops::{Bound, RangeBounds},
};

use super::{
    iter::{IntoIter, Iter, IterMut, Keys, Range, Values},
    place::{Place, search},
};

/// The most entries of a run.
pub(super) const RUN: usize = 64;

/// A map that keeps its keys in order. Its methods are those of `BTreeMap`.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    /// No run is empty.
    pub(super) runs: Vec<Vec<(K, V)>>,
    pub(super) len: usize,
}

impl<K, V> SortedMap<K, V> {
    pub const fn new() -> Self {
        Self { runs: Vec::new(), len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter::new(self)
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut::new(self)
    }

    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter())
    }

    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter())
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    pub fn into_keys(self) -> impl Iterator<Item = K> {
        IntoIter::new(self).map(|(key, _)| key)
    }

    pub fn into_values(self) -> impl Iterator<Item = V> {
        IntoIter::new(self).map(|(_, value)| value)
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    /// Visits the entries in order.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        let mut place = Place::default();
        while place.run < self.runs.len() {
            let (key, value) = self.at_mut(place);
            if keep(key, value) {
                place.at += 1;
            } else {
                self.take(place);
            }
            place = self.entry_from(place);
        }
    }

    fn at(&self, place: Place) -> &(K, V) {
        &self.runs.as_slice()[place.run].as_slice()[place.at]
    }

    fn at_mut(&mut self, place: Place) -> &mut (K, V) {
        &mut self.runs.as_mut_slice()[place.run].as_mut_slice()[place.at]
    }

    /// Moves a place at the end of a run to the start of the next.
    fn entry_from(&self, place: Place) -> Place {
        let runs = self.runs.as_slice();
        let is_end = place.run < runs.len() && place.at == runs[place.run].len();
        if is_end { Place { run: place.run + 1, at: 0 } } else { place }
    }

    /// Inserts an entry where a search said that it belongs, and returns where it is then.
    fn put(&mut self, mut place: Place, entry: (K, V)) -> Place {
        if self.len == 0 {
            self.runs = Vec::with_capacity(1);
            self.runs.insert(0, Vec::with_capacity(1));
        }
        let runs = self.runs.as_mut_slice();
        if runs[place.run].len() == RUN {
            // Keys often arrive in order. Then the runs are left full.
            let cut = if place.at == RUN && place.run + 1 == runs.len() { RUN } else { RUN / 2 };
            let rest = runs[place.run].split_off(cut);
            self.runs.insert(place.run + 1, rest);
            if place.at >= cut {
                place = Place { run: place.run + 1, at: place.at - cut };
            }
        }
        self.runs.as_mut_slice()[place.run].insert(place.at, entry);
        self.len += 1;
        place
    }

    fn take(&mut self, place: Place) -> (K, V) {
        let run = &mut self.runs.as_mut_slice()[place.run];
        let entry = run.remove(place.at);
        if run.is_empty() {
            self.runs.remove(place.run);
        } else if run.len() < run.capacity() / 4 {
            run.shrink_to_fit();
        }
        self.len -= 1;
        entry
    }

    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Place, Place>
    where
        K: Borrow<Q>,
    {
        let runs = self.runs.as_slice();
        search(runs.len(), &|place| {
            let run = runs[place.run].as_slice();
            (run[place.at].0.borrow().cmp(key), run.len())
        })
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.find(key) else { return None };
        Some(&self.at(place).1)
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.find(key) else { return None };
        Some(&mut self.at_mut(place).1)
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.find(key) else { return None };
        let (key, value) = self.at(place);
        Some((key, value))
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    /// Returns the value that is replaced, if any. Its key stays.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok(place) => Some(mem::replace(&mut self.at_mut(place).1, value)),
            Err(place) => {
                self.put(place, (key, value));
                None
            }
        }
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { place: self.find(&key), map: self, key }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.find(key) else { return None };
        Some(self.take(place).1)
    }

    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.find(key) else { return None };
        Some(self.take(place))
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.len == 0 { None } else { Some(self.take(Place::default())) }
    }

    /// A range that ends before its start is empty.
    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Range<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let boundary = |key, after| match self.find(key) {
            Ok(place) if after => self.entry_from(Place { at: place.at + 1, ..place }),
            Ok(place) | Err(place) => self.entry_from(place),
        };
        let mut entries = Range::all(self);
        match range.start_bound() {
            Bound::Included(key) => entries.front = boundary(key, false),
            Bound::Excluded(key) => entries.front = boundary(key, true),
            Bound::Unbounded => {}
        }
        match range.end_bound() {
            Bound::Included(key) => entries.back = boundary(key, true),
            Bound::Excluded(key) => entries.back = boundary(key, false),
            Bound::Unbounded => {}
        }
        entries
    }

    /// Removes and returns the entries from this key on.
    pub fn split_off<Q: Ord + ?Sized>(&mut self, key: &Q) -> Self
    where
        K: Borrow<Q>,
    {
        let (Ok(place) | Err(place)) = self.find(key);
        let place = self.entry_from(place);
        let mut runs = self.runs.split_off(place.run);
        if place.at > 0 {
            let rest = runs[0].split_off(place.at);
            self.runs.push(mem::replace(&mut runs[0], rest));
        }
        let len = runs.iter().map(Vec::len).sum();
        self.len -= len;
        Self { runs, len }
    }

    /// Moves all entries of `other` here. Its values replace those of equal keys.
    pub fn append(&mut self, other: &mut Self) {
        if self.len == 0 { mem::swap(self, other) } else { self.extend(mem::take(other)) }
    }
}

/// The place of a key in a map, which may not have a value yet.
pub struct Entry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    place: Result<Place, Place>,
    key: K,
}

impl<'a, K, V> Entry<'a, K, V> {
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        let place = match self.place {
            Ok(place) => place,
            Err(place) => self.map.put(place, (self.key, make())),
        };
        &mut self.map.at_mut(place).1
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }

    #[must_use]
    pub fn and_modify(self, change: impl FnOnce(&mut V)) -> Self {
        if let Ok(place) = self.place {
            change(&mut self.map.at_mut(place).1);
        }
        self
    }
}
