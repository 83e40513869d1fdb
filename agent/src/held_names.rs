//! A container belongs to one task at a time. A task that is taken from the node still has to stop or remove its container,
//! and holds that one's name until it is done. After a recovery, the managers do not know such a task, so nothing else keeps
//! another task from taking its container.

use std::collections::BTreeMap;

use tokio_util::sync::CancellationToken;

#[derive(Default)]
pub(crate) struct HeldNames(BTreeMap<String, HeldName>);

#[derive(Default)]
struct HeldName {
    /// The tasks of a slot's history have the same name.
    holders: usize,
    released: CancellationToken,
}

impl HeldNames {
    pub(crate) fn hold(&mut self, name: &str) {
        self.0.entry(name.to_owned()).or_default().holders += 1;
    }

    pub(crate) fn release(&mut self, name: &str) {
        let Some(held) = self.0.get_mut(name) else { return };
        held.holders -= 1;

        if held.holders == 0 {
            held.released.cancel();
            self.0.remove(name);
        }
    }

    /// Returns a token that is cancelled when the name is released; `None` if nobody holds it.
    pub(crate) fn release_of(&self, name: &str) -> Option<CancellationToken> {
        self.0.get(name).map(|held| held.released.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_released_by_its_last_holder() {
        let mut names = HeldNames::default();
        names.hold("web");
        names.hold("web");
        let released = names.release_of("web").unwrap();
        assert!(names.release_of("db").is_none());

        names.release("web");
        assert!(!released.is_cancelled());

        names.release("web");
        assert!(released.is_cancelled() && names.release_of("web").is_none());
    }
}
