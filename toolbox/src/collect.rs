//! Collects into a `Vec` with one loop.
//!
//! `collect` compiles about ten specialised functions for every call, and Hoist has more than a thousand calls. Code
//! whose speed depends on them, such as the scheduler, uses the original.

/// The methods of iterators that return a `Vec`.
pub trait Collect: Iterator + Sized {
    /// As `collect::<Vec<_>>()`.
    fn collect_vec(self) -> Vec<Self::Item> {
        let mut items = Vec::with_capacity(self.size_hint().0);
        for item in self {
            items.push(item);
        }
        items
    }

    /// As `collect::<Result<Vec<_>, _>>()`: it stops at the first error.
    fn try_collect_vec<T, E>(self) -> Result<Vec<T>, E>
    where
        Self: Iterator<Item = Result<T, E>>,
    {
        let mut items = Vec::new();
        for item in self {
            items.push(item?);
        }
        Ok(items)
    }
}

impl<I: Iterator> Collect for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_number_of_items_takes_no_more_room_than_it_needs() {
        let items = (0..5).collect_vec();
        assert_eq!((items.capacity(), items), (5, vec![0, 1, 2, 3, 4]));
    }

    #[test]
    fn nothing_is_taken_after_an_error() {
        let mut items = [Ok(1), Err("first"), Ok(2), Ok(3)].into_iter();
        assert_eq!(items.by_ref().try_collect_vec(), Err("first"));
        assert_eq!(items.try_collect_vec(), Ok(vec![2, 3]));
    }
}
