//! Finds images by name, digest or ID, and returns lists and histories.

use std::collections::HashMap;
use std::sync::Arc;

use hoist_oci::{Digest, ImageConfig, ImageId};
use hoist_registry::{Error, Reference, ReferenceError};
use hoist_toolbox::path_match;

use super::{HistoryEntry, Image, ImageListFilter, ImageStore, ImageSummary};
use crate::store::StoreRecords;

/// The result of a search for an image.
pub(super) enum ImageMatch {
    /// Found by name, which is in the normalised form of the record.
    Name(ImageId, String),
    /// The image was found by its ID or an ID prefix.
    Id(ImageId),
}

impl ImageMatch {
    pub(super) fn id(&self) -> &ImageId {
        match self {
            ImageMatch::Name(id, _) | ImageMatch::Id(id) => id,
        }
    }
}

/// Finds an image as Docker does: by a complete ID, then by name, then by an ID prefix.
pub(super) fn find(state: &StoreRecords, text: &str) -> Result<ImageMatch, Error> {
    if let Ok(id) = text.parse::<Digest>()
        && state.images.contains_key(&id)
    {
        return Ok(ImageMatch::Id(id));
    }
    if let Ok(reference) = Reference::parse(text)
        && let Some(found) = find_name(state, &reference)
    {
        return Ok(found);
    }
    let prefix = text.strip_prefix("sha256:").unwrap_or(text);
    if !prefix.is_empty() && prefix.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')) {
        let fits: Vec<&ImageId> = state.images.keys().filter(|id| id.hex().starts_with(prefix)).collect();
        match fits[..] {
            [id] => return Ok(ImageMatch::Id(id.clone())),
            [] => {}
            _ => return Err(Error::Ambiguous(text.to_owned(), fits.len())),
        }
    }
    match Reference::parse(text) {
        Ok(reference) => Err(Error::NotFound(reference.with_default_tag().familiar())),
        // A valid ID that no image has.
        Err(_) if text.parse::<Digest>().is_ok() => Err(Error::NotFound(text.to_owned())),
        Err(ReferenceError::Identifier(_)) => Err(Error::NotFound(text.to_owned())),
        Err(error) => Err(error.into()),
    }
}

/// Finds the image with this name.
pub(super) fn find_name(state: &StoreRecords, reference: &Reference) -> Option<ImageMatch> {
    let by_digest = reference.digest().map(|digest| reference.with_digest(digest.clone()).to_string());
    let by_tag = reference.clone().with_default_tag().to_string();
    state.images.iter().find_map(|(id, record)| {
        let name = match &by_digest {
            Some(name) => record.digests.get(name),
            None => record.names.get(&by_tag),
        };
        name.map(|name| ImageMatch::Name(id.clone(), name.clone()))
    })
}

pub(super) fn familiar(name: &str) -> String {
    Reference::parse(name).map_or_else(|_| name.to_owned(), |r| r.familiar())
}

impl ImageStore {
    /// Finds an image by name, name and digest, ID or ID prefix.
    #[hoist_toolbox::boxed]
    pub async fn get(&self, name_or_id: &str) -> Result<Image, Error> {
        let state = self.inner.state.view();
        let found = find(&state, name_or_id)?;
        self.image(&state, found.id())
    }

    /// Returns the local images of an image's names, one for each platform.
    #[hoist_toolbox::boxed]
    pub async fn variants_of(&self, id: &ImageId) -> Result<Vec<super::PlatformVariant>, Error> {
        self.variants(&self.inner.state.view(), id)
    }

    /// Returns the image with that record.
    pub(super) fn image(&self, state: &StoreRecords, id: &ImageId) -> Result<Image, Error> {
        let record = state.images.get(id).ok_or_else(|| Error::NotFound(id.to_string()))?;
        let config = ImageConfig::clone(&*self.config(id)?);
        let layers: Vec<_> = record.chain.iter().filter_map(|c| state.layers.get(c)).collect();
        if layers.len() != record.chain.len() {
            return Err(Error::invalid(format!("image {id}"), "lacks a layer"));
        }
        Ok(Image {
            id: id.clone(),
            repo_tags: record.names.iter().map(|n| familiar(n)).collect(),
            repo_digests: record.digests.iter().map(|n| familiar(n)).collect(),
            created: config.created_at(),
            size: layers.iter().map(|l| l.size).sum(),
            layers: config.rootfs.diff_ids.clone(),
            manifest: record.manifest.clone(),
            last_tagged: record.last_tagged,
            parent: record.parent.clone(),
            layer_dirs: self.inner.dirs.stack(layers.iter().rev().map(|layer| layer.dir.as_str())),
            config,
        })
    }

    /// Lists images, newest first.
    #[hoist_toolbox::boxed]
    pub async fn list(&self, filter: &ImageListFilter) -> Result<Vec<ImageSummary>, Error> {
        let state = self.inner.state.view();
        let created = |text: &Option<String>| -> Result<Option<jiff::Timestamp>, Error> {
            let Some(text) = text else { return Ok(None) };
            let config = self.config(find(&state, text)?.id())?;
            Ok(Some(config.created_at().unwrap_or_default()))
        };
        let (before, since) = (created(&filter.before)?, created(&filter.since)?);
        let mut users: HashMap<&Digest, usize> = HashMap::new();
        for chain in state.images.values().flat_map(|i| &i.chain) {
            *users.entry(chain).or_default() += 1;
        }
        let mut list = Vec::new();
        let further = state.secondary_platform_images();
        for (id, record) in state.images.iter().filter(|(id, _)| !further.contains(id)) {
            let config = self.config(id)?;
            let made = config.created_at();
            let time = made.unwrap_or_default();
            let in_time = before.is_none_or(|b| time < b)
                && since.is_none_or(|s| time > s)
                && filter.until.is_none_or(|u| time < u);
            let dangling = record.names.is_empty();
            // If an image has several names, only those that match are listed.
            let asked = |name: &&String| matches_reference(name, &filter.reference);
            let names: Vec<String> = record.names.iter().filter(asked).map(|n| familiar(n)).collect();
            let digests: Vec<String> = record.digests.iter().filter(asked).map(|n| familiar(n)).collect();
            if !in_time
                || filter.dangling.is_some_and(|d| d != dangling)
                || !filter.label.iter().all(|l| has_label(&config, l))
                || !(filter.reference.is_empty() || !names.is_empty() || !digests.is_empty())
            {
                continue;
            }
            let size = |only_shared: bool| -> u64 {
                let chain = record.chain.iter().filter(|c| !only_shared || users.get(c).is_some_and(|n| *n > 1));
                chain.filter_map(|c| state.layers.get(c)).map(|l| l.size).sum()
            };
            list.push(ImageSummary {
                id: id.clone(),
                repo_tags: names,
                repo_digests: digests,
                created: made,
                size: size(false),
                shared_size: size(true),
                parent: record.parent.clone(),
                labels: config.config.labels.clone(),
                variants: self.variants(&state, id)?,
            });
        }
        list.sort_by(|a, b| {
            b.created.cmp(&a.created).then_with(|| a.repo_tags.cmp(&b.repo_tags)).then_with(|| a.id.cmp(&b.id))
        });
        Ok(list)
    }

    /// Returns the steps that created an image, newest first.
    #[hoist_toolbox::boxed]
    pub async fn history(&self, name_or_id: &str) -> Result<Vec<HistoryEntry>, Error> {
        let state = self.inner.state.view();
        let found = find(&state, name_or_id)?;
        let config: Arc<ImageConfig> = self.config(found.id())?;
        let record = &state.images[found.id()];
        let mut sizes = record.chain.iter().filter_map(|c| state.layers.get(c)).map(|l| l.size);
        let mut entries: Vec<HistoryEntry> = config
            .history
            .iter()
            .map(|step| HistoryEntry {
                id: None,
                created: step.created.as_deref().and_then(|c| c.parse().ok()),
                created_by: step.created_by.clone(),
                tags: Vec::new(),
                size: if step.empty_layer { 0 } else { sizes.next().unwrap_or(0) },
                comment: step.comment.clone(),
            })
            .collect();
        // Layers that the history does not mention.
        entries.extend(sizes.map(|size| HistoryEntry {
            id: None,
            created: config.created_at(),
            created_by: String::new(),
            tags: Vec::new(),
            size,
            comment: String::new(),
        }));
        entries.reverse();
        if let Some(newest) = entries.first_mut() {
            newest.id = Some(found.id().clone());
            newest.tags = record.names.iter().map(|n| familiar(n)).collect();
        }
        Ok(entries)
    }
}

/// Returns whether the image has the label `key` or `key=value`.
pub(super) fn has_label(config: &ImageConfig, label: &str) -> bool {
    match label.split_once('=') {
        Some((key, value)) => config.config.labels.get(key).is_some_and(|v| v == value),
        None => config.config.labels.contains_key(label),
    }
}

fn matches_reference(name: &str, patterns: &[String]) -> bool {
    patterns.is_empty()
        || Reference::parse(name).is_ok_and(|reference| {
            let whole = reference.familiar();
            let name = reference.familiar_name();
            let fits = |pattern: &str, text: &str| path_match(pattern, text) == Some(true);
            patterns.iter().any(|p| fits(p, &whole) || fits(p, &name))
        })
}
