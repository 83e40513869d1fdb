//! File trees in the cache. A tree is a list of links, each of which names the one below it, so that trees share all
//! that they have in common and a further step costs one more link.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use hoist_toolbox::hex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::StepRecord;

/// The part of a tree that comes from one step, with everything below it. It never changes.
#[derive(Debug)]
pub(crate) struct TreeLink {
    /// Identifies the whole tree up to this link.
    pub id: String,
    /// The step's key.
    pub key: String,
    /// The layer that the step created, if it changed anything.
    pub own: Option<String>,
    /// Seconds since 1970.
    pub created_at: i64,
    below: Option<Arc<TreeLink>>,
}

impl TreeLink {
    /// Returns the links of the tree, this one first.
    pub(crate) fn iter_from_top(&self) -> impl Iterator<Item = &TreeLink> {
        std::iter::successors(Some(self), |link| link.below.as_deref())
    }

    pub(crate) fn below(&self) -> Option<&TreeLink> {
        self.below.as_deref()
    }

    pub(super) fn saved(&self) -> SavedLink {
        SavedLink {
            key: self.key.clone(),
            own: self.own.clone(),
            created_at: self.created_at,
            below: self.below.as_ref().map(|below| below.id.clone()),
        }
    }
}

impl Drop for TreeLink {
    /// Drops the links below in a loop: the default would call itself for each of them.
    fn drop(&mut self) {
        let mut next = self.below.take();
        while let Some(mut link) = next.and_then(Arc::into_inner) {
            next = link.below.take();
        }
    }
}

/// A link as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedLink {
    pub key: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own: Option<String>,
    pub created_at: i64,
    /// The id of the link below.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub below: Option<String>,
}

impl SavedLink {
    pub(super) fn id(&self) -> String {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let whole = format!("{}\0{}\0{}\0{}", text(&self.below), self.key, text(&self.own), self.created_at);
        hex(&Sha256::digest(whole))
    }
}

/// The links that are in memory, by id. Those that a build holds must stay in the database, even if no record names
/// them, because the build may record further steps on top.
#[derive(Debug, Default)]
pub(super) struct LiveLinks(Mutex<HashMap<String, Weak<TreeLink>>>);

impl LiveLinks {
    fn links(&self) -> MutexGuard<'_, HashMap<String, Weak<TreeLink>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a link on top of another one.
    pub(super) fn link(&self, saved: SavedLink, below: Option<Arc<TreeLink>>) -> Arc<TreeLink> {
        let id = saved.id();
        let mut links = self.links();
        if let Some(link) = links.get(&id).and_then(Weak::upgrade) {
            return link;
        }
        let SavedLink { key, own, created_at, .. } = saved;
        let link = Arc::new(TreeLink { id: id.clone(), key, own, created_at, below });
        links.insert(id, Arc::downgrade(&link));
        link
    }

    /// Returns the tree with this id. `read` returns the stored links; the result is `None` if one is missing.
    pub(super) fn tree<E>(
        &self,
        id: &str,
        mut read: impl FnMut(&str) -> Result<Option<SavedLink>, E>,
    ) -> Result<Option<Arc<TreeLink>>, E> {
        let (mut above, mut next, mut tree) = (Vec::new(), Some(id.to_owned()), None);
        while let Some(id) = next {
            tree = self.links().get(&id).and_then(Weak::upgrade);
            if tree.is_some() {
                break;
            }
            let Some(saved) = read(&id)? else { return Ok(None) };
            next = saved.below.clone();
            above.push(saved);
        }
        while let Some(saved) = above.pop() {
            tree = Some(self.link(saved, tree.take()));
        }
        Ok(tree)
    }

    /// Returns the ids of all links in memory, and forgets those that are gone.
    pub(super) fn ids(&self) -> HashSet<String> {
        let mut links = self.links();
        links.retain(|_, link| link.strong_count() > 0);
        links.keys().cloned().collect()
    }
}

/// All records and links of the cache at one moment.
#[derive(Debug, Default)]
pub(crate) struct CacheRecords {
    pub steps: BTreeMap<String, StepRecord>,
    pub(super) links: HashMap<String, SavedLink>,
}

impl CacheRecords {
    /// Returns the keys of the steps whose trees contain a layer that matches the predicate.
    pub(crate) fn with_layer(&self, meant: impl Fn(&str) -> bool) -> HashSet<&str> {
        self.having(|link| link.is_some_and(|link| link.own.as_deref().is_some_and(&meant)))
    }

    /// Returns the keys of the steps whose trees are incomplete: a link or a layer is missing.
    pub(crate) fn broken(&self, is_there: impl Fn(&str) -> bool) -> HashSet<&str> {
        self.having(|link| link.is_none_or(|link| link.own.as_deref().is_some_and(|own| !is_there(own))))
    }

    /// Returns the keys of the steps whose trees contain a link that matches the predicate; a missing link is passed as
    /// `None`.
    fn having(&self, meant: impl Fn(Option<&SavedLink>) -> bool) -> HashSet<&str> {
        let (mut known, mut path, mut keys) = (HashMap::new(), Vec::new(), HashSet::new());
        for (key, record) in &self.steps {
            let (mut next, mut found) = (Some(record.tree.as_str()), false);
            while let Some(id) = next {
                if let Some(before) = known.get(id) {
                    found = *before;
                    break;
                }
                path.push(id);
                let link = self.links.get(id);
                if meant(link) {
                    found = true;
                    break;
                }
                next = link.and_then(|link| link.below.as_deref());
            }
            // The result also applies to the links above, as their trees include this link.
            known.extend(path.drain(..).map(|id| (id, found)));
            if found {
                keys.insert(key.as_str());
            }
        }
        keys
    }

    /// Returns the ids of the links in the trees of the records, and in those of `others`.
    pub(super) fn reachable<'a>(&'a self, others: impl Iterator<Item = &'a String>) -> HashSet<&'a str> {
        let mut found = HashSet::new();
        for top in self.steps.values().map(|record| &record.tree).chain(others) {
            let mut next = Some(top.as_str());
            while let Some(id) = next.filter(|id| found.insert(*id)) {
                next = self.links.get(id).and_then(|link| link.below.as_deref());
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved(key: &str, below: Option<&Arc<TreeLink>>) -> SavedLink {
        let own = (!key.starts_with('-')).then(|| format!("layer {key}"));
        SavedLink { key: key.into(), own, created_at: 0, below: below.map(|below| below.id.clone()) }
    }

    #[test]
    fn deep_tree_is_shared_and_does_not_overflow_the_stack() {
        let live = LiveLinks::default();
        let mut top = live.link(saved("0", None), None);
        let mut stored = HashMap::from([(top.id.clone(), top.saved())]);
        for key in 1..100_000 {
            top = live.link(saved(&key.to_string(), Some(&top)), Some(Arc::clone(&top)));
            stored.insert(top.id.clone(), top.saved());
        }
        let id = top.id.clone();
        let read = |id: &str| Ok::<_, ()>(stored.get(id).cloned());
        assert!(Arc::ptr_eq(&live.tree(&id, |_| Err(())).unwrap().unwrap(), &top));
        drop(top);
        assert!(live.ids().is_empty());
        let again = live.tree(&id, read).unwrap().unwrap();
        assert_eq!((again.iter_from_top().count(), again.iter_from_top().last().unwrap().key.as_str()), (100_000, "0"));
        assert!(live.tree("missing", read).unwrap().is_none());
    }

    #[test]
    fn steps_are_found_by_their_ancestor_layers() {
        let live = LiveLinks::default();
        let one = live.link(saved("one", None), None);
        let two = live.link(saved("-two", Some(&one)), Some(Arc::clone(&one)));
        let lost = SavedLink { below: Some("gone".into()), ..saved("lost", None) };
        let record = |tree: String| StepRecord { tree, ..StepRecord::default() };
        let records = CacheRecords {
            steps: [("a", one.id.clone()), ("b", two.id.clone()), ("c", lost.id()), ("d", "none".into())]
                .map(|(key, tree)| (key.to_owned(), record(tree)))
                .into(),
            links: [one.saved(), two.saved(), lost.clone()].map(|link| (link.id(), link)).into(),
        };
        assert_eq!(records.with_layer(|layer| layer == "layer one"), HashSet::from(["a", "b"]));
        assert_eq!(records.broken(|_| true), HashSet::from(["c", "d"]));
        assert_eq!(records.broken(|layer| layer != "layer one").len(), 4);
        assert_eq!(records.reachable(std::iter::empty()).len(), 5);
    }

    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::SavedLink>("build-link");
    }
}
