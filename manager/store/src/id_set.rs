//! The ids of the records that have one key.

use std::collections::BTreeSet;

/// Many keys belong to a single record, for which the smallest node of a tree would take ten times the memory.
#[derive(Debug, Clone)]
pub(crate) enum IdSet<Id> {
    One(Id),
    Many(BTreeSet<Id>),
}

impl<Id: Ord + Clone> IdSet<Id> {
    pub(crate) fn insert(&mut self, id: Id) {
        match self {
            Self::One(first) => *self = Self::Many([first.clone(), id].into()),
            Self::Many(ids) => _ = ids.insert(id),
        }
    }

    /// Returns whether that was the last one, in which case the set is to be dropped.
    pub(crate) fn remove(&mut self, id: &Id) -> bool {
        match self {
            Self::One(only) => only == id,
            Self::Many(ids) => ids.remove(id) && ids.is_empty(),
        }
    }

    /// Iterates in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Id> {
        let (one, many) = match self {
            Self::One(id) => (Some(id), None),
            Self::Many(ids) => (None, Some(ids)),
        };
        one.into_iter().chain(many.into_iter().flatten())
    }
}
