//! Names that refer to images for several platforms: one image has the name, and the others are kept with it.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use hoist_oci::{Descriptor, ImageId};
use jiff::Timestamp;

use super::state::{ImageRecord, IndexMember, IndexRecord, StoreRecords};

/// The index that an image was chosen from, and its name.
#[derive(Debug, Clone)]
pub(crate) struct IndexOrigin {
    /// The name with the index's digest.
    pub name: String,
    pub index: Descriptor,
}

impl ImageRecord {
    fn is_called(&self, name: &str) -> bool {
        self.names.contains(name) || self.digests.contains(name)
    }

    fn is_nameless(&self) -> bool {
        self.names.is_empty() && self.digests.is_empty()
    }
}

impl StoreRecords {
    /// Returns the index that a name (with tag or digest) also refers to, if there is one.
    pub(crate) fn index(&self, name: &str) -> Option<&IndexRecord> {
        let index = self.indexes.get(name)?;
        self.images.get(&index.primary).filter(|image| image.is_called(name)).map(|_| index)
    }

    /// Returns the images that exist only as additional platforms of a name: they have no names, but are not leftovers.
    pub(crate) fn secondary_platform_images(&self) -> HashSet<&ImageId> {
        self.indexes
            .keys()
            .filter_map(|name| self.index(name))
            .flat_map(|index| index.members.iter().map(|member| &member.id))
            .filter(|id| self.images.get(*id).is_some_and(ImageRecord::is_nameless))
            .collect()
    }

    /// Returns an image's record as stored in an index.
    fn member(&self, id: &ImageId) -> Option<IndexMember> {
        let record = self.images.get(id)?;
        Some(IndexMember { id: id.clone(), manifest: record.manifest.clone(), chain: record.chain.clone() })
    }

    /// Gives an image a name, which may have belonged to another one. If the name already refers to the same index, the
    /// image is added to the existing ones of that index, and the one with the highest `rank` gets the name.
    pub(crate) fn assign_name(
        &mut self,
        id: &ImageId,
        name: &str,
        origin: Option<&IndexOrigin>,
        rank: impl Fn(&ImageId) -> u32,
    ) {
        let holder = self.images.iter().find(|(_, record)| record.is_called(name)).map(|(holder, _)| holder.clone());
        let same = holder.as_ref().zip(origin).is_some_and(|(holder, origin)| match self.index(name) {
            Some(known) => known.descriptor.digest == origin.index.digest,
            None => self.images[holder].is_called(&origin.name),
        });
        let known = if same { self.index(name).cloned() } else { None };
        let mut members = match (&known, &holder) {
            (Some(known), _) => known.members.clone(),
            (None, Some(holder)) if same => self.member(holder).into_iter().collect(),
            _ => Vec::new(),
        };
        if !members.iter().any(|member| member.id == *id) {
            members.extend(self.member(id));
        }
        // Among equally ranked images, keep the one that was there before.
        let best = members.iter().map(|member| rank(&member.id)).max();
        let primary = members.iter().find(|member| Some(rank(&member.id)) == best).map_or(id, |member| &member.id);
        let primary = primary.clone();
        self.move_name(&primary, name);
        match (known, origin) {
            (Some(known), _) => drop(self.indexes.insert(name.to_owned(), IndexRecord { primary, members, ..known })),
            (None, Some(origin)) if members.len() > 1 => {
                let descriptor = origin.index.clone();
                let record = IndexRecord { descriptor, primary, members, extra: Vec::new(), unsynced: None };
                self.indexes.insert(name.to_owned(), record);
            }
            _ => drop(self.indexes.remove(name)),
        }
    }

    /// Gives an image this name and removes the name from all others.
    pub(crate) fn move_name(&mut self, id: &ImageId, name: &str) {
        for (_, other) in self.images.iter_mut().filter(|(other, _)| *other != id) {
            other.names.remove(name);
            other.digests.remove(name);
        }
        let Some(record) = self.images.get_mut(id) else { return };
        if name.contains('@') {
            record.digests.insert(name.to_owned());
        } else {
            // Giving it the same name again, as a cached build does, says that this is still the one that is meant.
            record.names.insert(name.to_owned());
            record.last_tagged = Some(Timestamp::now());
        }
    }

    /// Removes the indexes of these names. Returns the images that were their additional platforms and that nothing
    /// else needs.
    pub(crate) fn forget_indexes<'n>(&mut self, names: impl IntoIterator<Item = &'n String>) -> BTreeSet<ImageId> {
        let gone: Vec<IndexRecord> = names.into_iter().filter_map(|name| self.indexes.remove(name)).collect();
        let further = self.secondary_platform_images();
        gone.into_iter()
            .flat_map(|index| index.members)
            .map(|member| member.id)
            .filter(|id| self.images.get(id).is_some_and(ImageRecord::is_nameless) && !further.contains(id))
            .collect()
    }

    /// Removes images from all indexes. If one of them had the name of its index, the best remaining image gets it.
    pub(crate) fn leave_indexes(&mut self, gone: &[ImageId], rank: impl Fn(&ImageId) -> u32) {
        let mut moved = Vec::new();
        for (name, index) in &mut self.indexes {
            index.members.retain(|member| !gone.contains(&member.id));
            if gone.contains(&index.primary)
                && let Some(next) = index.members.iter().min_by_key(|member| Reverse(rank(&member.id)))
            {
                index.primary = next.id.clone();
                moved.push((name.clone(), next.id.clone()));
            }
        }
        for (name, id) in moved {
            self.move_name(&id, &name);
        }
        self.indexes.retain(|_, index| index.members.len() > 1 || !index.extra.is_empty() && !index.members.is_empty());
    }

    /// Adds records for additional platforms, which earlier versions stored only in the index.
    pub(super) fn record_members(&mut self) {
        let StoreRecords { images, indexes, .. } = self;
        for index in indexes.values() {
            for member in &index.members {
                images.entry(member.id.clone()).or_insert_with(|| ImageRecord {
                    manifest: member.manifest.clone(),
                    chain: member.chain.clone(),
                    names: BTreeSet::new(),
                    digests: BTreeSet::new(),
                    parent: None,
                    last_tagged: None,
                    unsynced: index.unsynced.clone(),
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hoist_oci::Digest;

    fn state(images: &[&str]) -> StoreRecords {
        let mut state = StoreRecords::default();
        for image in images {
            let manifest = Descriptor::new("m", Digest::of(format!("manifest of {image}").as_bytes()), 1);
            let record = ImageRecord {
                manifest,
                chain: Vec::new(),
                names: BTreeSet::new(),
                digests: BTreeSet::new(),
                parent: None,
                last_tagged: None,
                unsynced: None,
            };
            state.images.insert(id(image), record);
        }
        state
    }

    fn id(image: &str) -> ImageId {
        Digest::of(image.as_bytes())
    }

    fn origin(text: &str) -> IndexOrigin {
        let digest = Digest::of(text.as_bytes());
        IndexOrigin { name: format!("r/a@{digest}"), index: Descriptor::new("index", digest, 1) }
    }

    /// Prefers `b`, which is for the host.
    fn rank(image: &ImageId) -> u32 {
        u32::from(*image == id("b"))
    }

    fn pull(state: &mut StoreRecords, image: &str, origin: &IndexOrigin) {
        for name in ["r/a:1", &origin.name] {
            state.assign_name(&id(image), name, Some(origin), rank);
        }
    }

    #[test]
    fn platforms_of_one_index_share_a_name() {
        let mut state = state(&["a", "b", "c"]);
        let first = origin("first");
        pull(&mut state, "a", &first);
        assert!(state.indexes.is_empty() && state.images[&id("a")].names.contains("r/a:1"));
        pull(&mut state, "b", &first);
        pull(&mut state, "c", &first);
        pull(&mut state, "a", &first);
        for name in ["r/a:1", &first.name] {
            let index = state.index(name).unwrap();
            assert_eq!((index.members.len(), &index.primary), (3, &id("b")), "{name}");
        }
        assert_eq!(state.secondary_platform_images(), [&id("a"), &id("c")].into());
        // After the removal of the image with the names, another one gets them.
        state.images.remove(&id("b"));
        state.leave_indexes(&[id("b")], rank);
        let primary = state.index("r/a:1").unwrap().primary.clone();
        assert!(state.images[&primary].digests.contains(&first.name));
        assert_eq!(state.secondary_platform_images().len(), 1);
    }

    #[test]
    fn images_of_a_replaced_index_become_unreferenced() {
        let mut state = state(&["a", "b", "c"]);
        let (first, second) = (origin("first"), origin("second"));
        pull(&mut state, "a", &first);
        pull(&mut state, "b", &first);
        pull(&mut state, "c", &second);
        assert!(state.index("r/a:1").is_none() && state.images[&id("c")].names.contains("r/a:1"));
        // The first index still exists under its digest.
        assert_eq!(state.secondary_platform_images(), [&id("a")].into());
        assert_eq!(state.forget_indexes([&first.name]), BTreeSet::from([id("a")]));
        assert!(state.secondary_platform_images().is_empty());
    }
}
