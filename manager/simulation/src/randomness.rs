//! Deterministic randomness from a seed.

use std::{cell::RefCell, rc::Rc, time::Duration};

/// A source of random decisions. Clones draw from the same one; a simulation runs on a single thread.
#[derive(Debug, Clone)]
pub(crate) struct SeededRng(Rc<RefCell<fastrand::Rng>>);

impl SeededRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Rc::new(RefCell::new(fastrand::Rng::with_seed(seed))))
    }

    /// Returns a number from 0 up to, but not including, `end`.
    pub(crate) fn below(&self, end: usize) -> usize {
        self.0.borrow_mut().usize(0..end.max(1))
    }

    /// Returns true with this probability, in thousandths.
    pub(crate) fn with_permille(&self, permille: u32) -> bool {
        self.0.borrow_mut().u32(0..1000) < permille
    }

    /// Returns a random duration between `least` and `most`.
    pub(crate) fn between(&self, least: Duration, most: Duration) -> Duration {
        let span = most.saturating_sub(least);
        least + span.mul_f64(self.0.borrow_mut().f64())
    }

    pub(crate) fn millis(&self, least: u64, most: u64) -> Duration {
        self.between(Duration::from_millis(least), Duration::from_millis(most))
    }

    pub(crate) fn pick_one<'a, T>(&self, of: &'a [T]) -> &'a T {
        &of[self.below(of.len())]
    }

    /// Returns an endless sequence of random bits.
    pub(crate) fn bits(&self) -> impl Iterator<Item = bool> {
        let chance = self.clone();
        std::iter::from_fn(move || Some(chance.0.borrow_mut().bool()))
    }
}
