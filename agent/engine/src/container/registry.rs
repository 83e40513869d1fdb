//! All containers, by id and by name.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::{Arc, RwLock};

use hoist_proto::id::ContainerId;
use tokio::sync::Notify;

use super::handle::ContainerHandle;
use crate::record::links;
use crate::{EngineError, Result};

/// All containers. A name is reserved before its container exists, so that two concurrent creates cannot use the same
/// one.
#[derive(Default)]
pub(crate) struct ContainerRegistry {
    inner: RwLock<ContainerIndexes>,
    /// Signals that a reserved name has got its container, or is free again.
    reservation_ended: Notify,
}

#[derive(Default)]
struct ContainerIndexes {
    by_id: BTreeMap<ContainerId, Arc<ContainerHandle>>,
    by_name: HashMap<String, ContainerId>,
}

impl ContainerRegistry {
    fn read(&self) -> std::sync::RwLockReadGuard<'_, ContainerIndexes> {
        self.inner.read().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn write(&self) -> std::sync::RwLockWriteGuard<'_, ContainerIndexes> {
        self.inner.write().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Finds a container by name, id or unambiguous prefix of an id; a leading slash makes no difference.
    pub(crate) fn find(&self, name: &str) -> Result<Arc<ContainerHandle>> {
        let maps = self.read();
        let plain = name.strip_prefix('/').unwrap_or(name);
        let missing = || EngineError::NoSuchContainer(name.to_owned());
        if plain.is_empty() {
            return Err(missing());
        }
        if let Some(handle) = maps.by_id.get(plain) {
            return Ok(handle.clone());
        }
        if let Some(handle) = maps.by_name.get(plain).and_then(|id| maps.by_id.get(id)) {
            return Ok(handle.clone());
        }
        if let Some((holder, alias)) = plain.split_once('/') {
            // `name/alias` is the name that another container's link gives to this one.
            drop(maps);
            let holder = self.find(holder).map_err(|_| missing())?.record();
            let (_, to) = links(&holder.spec).find(|(known, _)| *known == alias).ok_or_else(missing)?;
            return if to.contains('/') { Err(missing()) } else { self.find(to).map_err(|_| missing()) };
        }
        let from = maps.by_id.range::<str, _>((Bound::Included(plain), Bound::Unbounded));
        let mut matching = from.map(|(_, handle)| handle).take_while(|handle| handle.id.as_str().starts_with(plain));
        match (matching.next(), matching.next()) {
            (None, _) => Err(missing()),
            (Some(handle), None) => Ok(handle.clone()),
            (Some(_), Some(_)) => Err(EngineError::Ambiguous(name.to_owned())),
        }
    }

    pub(crate) fn all(&self) -> Vec<Arc<ContainerHandle>> {
        self.read().by_id.values().cloned().collect()
    }

    /// Reserves a name; generates one if it is empty.
    pub(crate) fn reserve(&self, name: &str, id: &ContainerId) -> Result<String> {
        let mut maps = self.write();
        let name = if name.is_empty() {
            friendly_name(id, |name| maps.by_name.contains_key(name))
        } else {
            valid(name)?.to_owned()
        };
        if let Some(holder) = maps.by_name.get(&name) {
            return Err(EngineError::Conflict(format!(
                "Conflict. The container name \"/{name}\" is already in use by container \"{holder}\": \
                 remove or rename that container to be able to use its name"
            )));
        }
        maps.by_name.insert(name.clone(), id.clone());
        Ok(name)
    }

    pub(crate) fn release_name(&self, name: &str, id: &ContainerId) {
        let mut maps = self.write();
        if maps.by_name.get(name) == Some(id) {
            maps.by_name.remove(name);
            self.reservation_ended.notify_waiters();
        }
    }

    pub(crate) fn insert(&self, handle: Arc<ContainerHandle>) {
        self.write().by_id.insert(handle.id.clone(), handle);
        self.reservation_ended.notify_waiters();
    }

    /// Returns the container with this name. If it is being created, waits for the outcome of that.
    pub(crate) async fn await_holder(&self, name: &str) -> Option<Arc<ContainerHandle>> {
        loop {
            let ended = self.reservation_ended.notified();
            {
                let maps = self.read();
                if let Some(handle) = maps.by_id.get(maps.by_name.get(name)?) {
                    return Some(handle.clone());
                }
            }
            ended.await;
        }
    }

    pub(crate) fn remove(&self, handle: &ContainerHandle) {
        let name = handle.record().name.clone();
        self.release_name(&name, &handle.id);
        self.write().by_id.remove(&handle.id);
    }
}

fn valid(name: &str) -> Result<&str> {
    let plain = name.strip_prefix('/').unwrap_or(name);
    let mut bytes = plain.bytes();
    let good = bytes.next().is_some_and(|b| b.is_ascii_alphanumeric())
        && plain.len() > 1
        && bytes.all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b));
    if good && plain.len() <= 255 {
        Ok(plain)
    } else {
        Err(EngineError::InvalidParameter(format!(
            "invalid container name {name:?}: only [a-zA-Z0-9][a-zA-Z0-9_.-]+ is allowed"
        )))
    }
}

/// Generates a name from an adjective and a thing found on a building site, both chosen by the id. Appends more of the
/// id if the name is taken.
pub fn friendly_name(id: &ContainerId, is_taken: impl FnOnce(&str) -> bool) -> String {
    const NAME_ADJECTIVES: [&str; 32] = [
        "able", "amber", "brave", "bright", "calm", "clever", "cosy", "eager", "early", "fair", "fast", "fond",
        "gentle", "glad", "golden", "grand", "happy", "jolly", "keen", "kind", "light", "lucky", "mellow", "merry",
        "neat", "noble", "proud", "quiet", "steady", "sunny", "swift", "warm",
    ];
    const NAME_NOUNS: [&str; 32] = [
        "anchor", "arch", "barrow", "beam", "block", "boom", "bridge", "cable", "chain", "clamp", "crane", "derrick",
        "girder", "hook", "jack", "jib", "ladder", "lever", "lift", "mast", "pallet", "pillar", "plank", "pulley",
        "ramp", "rope", "sling", "tackle", "tower", "truss", "wheel", "winch",
    ];
    let digits: Vec<usize> = id.as_str().bytes().map(|b| char::from(b).to_digit(16).unwrap_or(0) as usize).collect();
    let pick = |at: usize| digits[at] * 16 + digits[at + 1];
    let name = format!("{}_{}", NAME_ADJECTIVES[pick(0) % 32], NAME_NOUNS[pick(2) % 32]);
    if is_taken(&name) { format!("{name}_{}", &id.as_str()[4..10]) } else { name }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_holder_of_a_reserved_name_is_awaited() {
        let registry = ContainerRegistry::default();
        let id = ContainerId::random();
        registry.reserve("web", &id).unwrap();

        let mut holder = std::pin::pin!(registry.await_holder("web"));
        assert!(holder.as_mut().now_or_never().is_none());

        registry.release_name("web", &id);
        assert!(matches!(holder.now_or_never(), Some(None)));
    }

    #[test]
    fn container_names_are_unique_and_validated() {
        let registry = ContainerRegistry::default();
        let (one, two) = (ContainerId::random(), ContainerId::random());
        assert_eq!(registry.reserve("/web", &one).unwrap(), "web");
        let error = registry.reserve("web", &two).unwrap_err().to_string();
        assert!(error.contains(one.as_str()), "{error}");
        registry.release_name("web", &two);
        assert!(registry.reserve("web", &two).is_err());
        registry.release_name("web", &one);
        assert!(registry.reserve("web", &two).is_ok());
        assert!(registry.reserve("", &one).unwrap().contains('_'));
        for bad in ["a", ".web", "we b", "a/b"] {
            assert!(matches!(registry.reserve(bad, &one), Err(EngineError::InvalidParameter(_))), "{bad}");
        }
    }
}
