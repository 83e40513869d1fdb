//! Places in a list of runs, and the search for one. Nothing here depends on the type of the entries.

use std::cmp::Ordering;

/// An entry's run and its position there.
#[derive(Clone, Copy, Default)]
pub(super) struct Place {
    pub run: usize,
    pub at: usize,
}

impl Place {
    pub fn is_before(self, other: Self) -> bool {
        (self.run, self.at) < (other.run, other.at)
    }

    /// Returns the next place, given the length of this one's run. The place after the last entry starts a new run.
    pub fn after(self, length: usize) -> Self {
        if self.at + 1 < length { Self { at: self.at + 1, ..self } } else { Self { run: self.run + 1, at: 0 } }
    }
}

/// Compares the key at a place with the wanted one, and returns the length of that place's run.
pub(super) type Probe<'a> = &'a dyn Fn(Place) -> (Ordering, usize);

/// Returns the place of the wanted key, or as the error where to insert it, which can be the end of a run.
pub(super) fn search(runs: usize, probe: Probe<'_>) -> Result<Place, Place> {
    // The key belongs to the last run that starts before it.
    let (mut low, mut high, mut length) = (0, runs, 0);
    while low < high {
        let place = Place { run: low.midpoint(high), at: 0 };
        match probe(place) {
            (Ordering::Equal, _) => return Ok(place),
            (Ordering::Less, entries) => (low, length) = (place.run + 1, entries),
            (Ordering::Greater, _) => high = place.run,
        }
    }
    let Some(run) = low.checked_sub(1) else { return Err(Place::default()) };
    (low, high) = (1, length);
    while low < high {
        let place = Place { run, at: low.midpoint(high) };
        match probe(place).0 {
            Ordering::Equal => return Ok(place),
            Ordering::Less => low = place.at + 1,
            Ordering::Greater => high = place.at,
        }
    }
    Err(Place { run, at: low })
}
