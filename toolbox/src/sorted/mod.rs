//! A map and a set that keep their keys in order, for use in place of `BTreeMap` and `BTreeSet`.
//!
//! The compiler generates a whole B-tree for every pair of key and value types. Hoist has several hundred such pairs,
//! which made a tenth of all its code. These types are sorted lists in short runs, whose search is compiled once. They
//! have the methods, the order, and the `Debug` and serde forms of the standard ones.
//!
//! A lookup takes logarithmic time. A change moves the entries of one run. Only when a run is split or emptied does the
//! list of runs move, which stays the smaller cost up to some million entries.

pub mod iter;
mod map;
mod place;
mod set;
#[cfg(test)]
mod tests;
mod traits;

pub use map::{Entry, SortedMap};
pub use set::SortedSet;
