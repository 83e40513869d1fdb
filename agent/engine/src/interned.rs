//! Values that many containers have in common, each stored once.

use std::collections::BTreeMap;
use std::sync::Arc;

/// A set of values, with the number of users of each.
#[derive(Default)]
pub(crate) struct Interned<T>(BTreeMap<Arc<T>, usize>);

impl<T: Ord> Interned<T> {
    /// Returns the shared copy of a value, which stays in the set until each user has released it.
    pub(crate) fn acquire(&mut self, value: T) -> Arc<T> {
        let shared = self.0.get_key_value(&value).map(|(shared, _)| shared.clone());
        let shared = shared.unwrap_or_else(|| Arc::new(value));

        *self.0.entry(shared.clone()).or_default() += 1;
        shared
    }

    pub(crate) fn release(&mut self, value: &T) {
        let Some(users) = self.0.get_mut(value) else { return };
        *users -= 1;
        if *users == 0 {
            self.0.remove(value);
        }
    }

    pub(crate) fn contains(&self, value: &T) -> bool {
        self.0.contains_key(value)
    }

    /// Returns each value with the number of its users.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&T, usize)> {
        self.0.iter().map(|(value, users)| (value.as_ref(), *users))
    }
}
