//! The iterators of the map and the set.

use std::{slice, vec};

use super::{SortedMap, place::Place};

/// Some entries of a map.
pub struct Range<'a, K, V> {
    runs: &'a [Vec<(K, V)>],
    pub(super) front: Place,
    /// The place after the last entry.
    pub(super) back: Place,
}

impl<'a, K, V> Range<'a, K, V> {
    pub(super) fn all(map: &'a SortedMap<K, V>) -> Self {
        let runs = map.runs.as_slice();
        Self { runs, front: Place::default(), back: Place { run: runs.len(), at: 0 } }
    }
}

impl<'a, K, V> Iterator for Range<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        if !self.front.is_before(self.back) {
            return None;
        }
        let run = self.runs[self.front.run].as_slice();
        let (key, value) = &run[self.front.at];
        self.front = self.front.after(run.len());
        Some((key, value))
    }
}

impl<K, V> DoubleEndedIterator for Range<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if !self.front.is_before(self.back) {
            return None;
        }
        if self.back.at == 0 {
            self.back.run -= 1;
            self.back.at = self.runs[self.back.run].len();
        }
        self.back.at -= 1;
        let (key, value) = &self.runs[self.back.run].as_slice()[self.back.at];
        Some((key, value))
    }
}

/// All entries of a map.
pub struct Iter<'a, K, V> {
    entries: Range<'a, K, V>,
    left: usize,
}

impl<'a, K, V> Iter<'a, K, V> {
    pub(super) fn new(map: &'a SortedMap<K, V>) -> Self {
        Self { entries: Range::all(map), left: map.len }
    }
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { entries: Range { ..self.entries }, left: self.left }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.saturating_sub(1);
        self.entries.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.left = self.left.saturating_sub(1);
        self.entries.next_back()
    }
}

impl<K, V> ExactSizeIterator for Iter<'_, K, V> {}

macro_rules! half {
    ($(#[$doc:meta])* $name:ident, $item:ident, $field:tt) => {
        $(#[$doc])*
        pub struct $name<'a, K, V>(pub(super) Iter<'a, K, V>);

        impl<K, V> Clone for $name<'_, K, V> {
            fn clone(&self) -> Self {
                Self(self.0.clone())
            }
        }

        impl<'a, K, V> Iterator for $name<'a, K, V> {
            type Item = &'a $item;

            fn next(&mut self) -> Option<Self::Item> {
                if let Some(entry) = self.0.next() { Some(entry.$field) } else { None }
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                (self.0.left, Some(self.0.left))
            }
        }

        impl<K, V> DoubleEndedIterator for $name<'_, K, V> {
            fn next_back(&mut self) -> Option<Self::Item> {
                Some(self.0.next_back()?.$field)
            }
        }

        impl<K, V> ExactSizeIterator for $name<'_, K, V> {}
    };
}

half!(
    /// The keys of a map, or the items of a set.
    Keys, K, 0
);
half!(
    /// The values of a map.
    Values, V, 1
);

/// The entries of a map, whose values can be changed.
pub struct IterMut<'a, K, V> {
    runs: slice::IterMut<'a, Vec<(K, V)>>,
    run: slice::IterMut<'a, (K, V)>,
}

impl<'a, K, V> IterMut<'a, K, V> {
    pub(super) fn new(map: &'a mut SortedMap<K, V>) -> Self {
        Self { runs: map.runs.iter_mut(), run: slice::IterMut::default() }
    }
}

impl<'a, K, V> Iterator for IterMut<'a, K, V> {
    type Item = (&'a K, &'a mut V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.run.next() {
                return Some((key, value));
            }
            self.run = self.runs.next()?.iter_mut();
        }
    }
}

/// The entries of a map that is used up.
pub struct IntoIter<K, V> {
    runs: vec::IntoIter<Vec<(K, V)>>,
    run: vec::IntoIter<(K, V)>,
    left: usize,
}

impl<K, V> IntoIter<K, V> {
    pub(super) fn new(map: SortedMap<K, V>) -> Self {
        Self { runs: map.runs.into_iter(), run: Vec::new().into_iter(), left: map.len }
    }
}

impl<K, V> Iterator for IntoIter<K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<(K, V)> {
        loop {
            if let Some(entry) = self.run.next() {
                self.left -= 1;
                return Some(entry);
            }
            self.run = self.runs.next()?.into_iter();
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

/// The items of a set that is used up.
pub struct IntoItems<T>(pub(super) IntoIter<T, ()>);

impl<T> Iterator for IntoItems<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        Some(self.0.next()?.0)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}
