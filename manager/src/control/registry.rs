//! The manifests and tags of the cluster's own registry. Nodes keep their blobs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_proto::{
    id::{ManifestId, NodeId},
    spec::{
        Mount, NodeState, ProjectRole, PushedImage, PushedManifest, RegistryPrune, TaskState, pushed_path,
        repository_project,
    },
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};
use jiff::SignedDuration;

use super::{ControlApi, ControlError};
use crate::{
    image_copies::{needs, plan::wanted_copies},
    revisions,
};

/// The most manifests in the registry. Each is in every manager's memory.
const MAX_MANIFESTS: usize = 50_000;
/// How long pruning leaves a manifest without a tag, whose index may still be on its way.
const UNTAGGED_GRACE: SignedDuration = SignedDuration::from_hours(1);

/// Finds a manifest by a tag or by its digest.
fn find<'a>(tables: &'a Tables, repository: &str, reference: &str) -> Option<&'a Arc<PushedManifest>> {
    let mut all = tables.manifests().by(RecordIndex::Name, repository);
    all.find(|manifest| manifest.digest == reference || manifest.tags.contains_key(reference))
}

fn is_within(repository: &str, within: Option<&str>) -> bool {
    within
        .is_none_or(|start| repository.strip_prefix(start).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

/// Returns the names in the registry, as `REPOSITORY:TAG` and `REPOSITORY@DIGEST`, that something may need again.
fn names_in_use(tables: &Tables) -> BTreeSet<String> {
    let Some(access) = tables.access() else { return BTreeSet::new() };

    let projects: BTreeSet<&str> =
        needs::services(tables).filter_map(|service| Some(service.spec.compose.as_ref()?.project.as_str())).collect();
    let current =
        needs::services(tables).flat_map(|service| service.previous.as_deref().into_iter().chain([&service.spec]));
    let specs = current.chain(projects.iter().flat_map(|project| revisions::restorable(tables, project)));
    let of_services = specs.map(|spec| (&spec.task.container, spec.task.image.as_ref().map(|image| image.id.as_str())));
    let live_tasks = tables.tasks().iter().filter(|task| task.status.state <= TaskState::Running);
    let of_tasks = live_tasks.map(|task| (&task.spec.container, task.status.image_id.as_deref()));

    let mut images = BTreeSet::new();
    for (container, id) in of_services.chain(of_tasks).chain(needs::jobs(tables).map(|job| (&job.container, None))) {
        images.insert((container.image.as_str(), id));
        images.extend(container.mounts.iter().filter_map(Mount::image).map(|image| (image, None)));
    }

    let mut names = BTreeSet::new();
    for (image, id) in images {
        let Some(path) = pushed_path(&access.registry_domains, image) else { continue };
        let (tagged, digest) = path.split_once('@').map_or((path, None), |(tagged, digest)| (tagged, Some(digest)));
        let (repository, tag) = tagged.split_once(':').unwrap_or((tagged, "latest"));
        let moved_from = id.filter(|_| digest.is_none()).and_then(|id| before_tag_moved(tables, repository, tag, id));

        names.insert(digest.map_or_else(|| format!("{repository}:{tag}"), |digest| format!("{repository}@{digest}")));
        names.extend(moved_from.map(|manifest| format!("{repository}@{}", manifest.digest)));
    }
    names
}

/// Returns the manifest, or its index, of an image that was pulled by a tag which has since been pushed again.
fn before_tag_moved<'a>(tables: &'a Tables, repository: &str, tag: &str, image_id: &str) -> Option<&'a PushedManifest> {
    let own =
        || tables.manifests().by(RecordIndex::Source, image_id).filter(|manifest| manifest.repository == repository);
    let lists_own = |index: &PushedManifest| own().any(|manifest| index.children.contains(&manifest.digest));
    let indexes = tables
        .manifests()
        .by(RecordIndex::Name, repository)
        .filter(|index| !index.children.is_empty() && lists_own(index));

    let with_image: Vec<&PushedManifest> = indexes.chain(own()).map(|manifest| &**manifest).collect();
    let has_tag = with_image.iter().any(|manifest| manifest.tags.contains_key(tag));
    with_image.first().copied().filter(|_| !has_tag)
}

/// Finds a manifest by the beginning of its digest, as `registry ls` shows it.
fn by_short_digest<'a>(tables: &'a Tables, repository: &str, start: &str) -> Option<&'a Arc<PushedManifest>> {
    let mut matches = tables.manifests().by(RecordIndex::Name, repository).filter(|one| one.digest.starts_with(start));
    matches.next().filter(|_| start.len() >= PushedImage::SHORT_DIGEST_CHARS && matches.next().is_none())
}

/// Describes the tags and the manifests of one state of the store.
struct Listing<'a> {
    tables: &'a Tables,
    in_use: BTreeSet<String>,
}

impl<'a> Listing<'a> {
    fn of(tables: &'a Tables) -> Self {
        Self { tables, in_use: names_in_use(tables) }
    }

    fn row(&self, manifest: &PushedManifest, tag: Option<&String>) -> PushedImage {
        let repository = &manifest.repository;
        let children = manifest.children.iter().filter_map(|digest| by_digest(self.tables, repository, digest));
        let blobs: BTreeMap<&String, &u64> = children.flat_map(|child| &child.blobs).chain(&manifest.blobs).collect();
        let nodes = manifest.nodes.iter().filter_map(|node| self.tables.nodes().get(node));
        let names = tag.map(|tag| format!("{repository}:{tag}")).into_iter();

        PushedImage {
            repository: repository.clone(),
            tag: tag.cloned(),
            digest: manifest.digest.clone(),
            bytes: blobs.into_values().sum(),
            pushed: tag.and_then(|tag| manifest.tags.get(tag)).copied().unwrap_or(manifest.pushed),
            pushed_by: manifest.pushed_by.clone(),
            copies: nodes.filter(|node| node.status.state != NodeState::Down).count(),
            is_in_use: names
                .chain([format!("{repository}@{}", manifest.digest)])
                .any(|name| self.in_use.contains(&name)),
        }
    }

    /// Returns a row for each tag, and for each manifest that has none and is in no index; the newest first.
    fn rows(&self, is_shown: impl Fn(&PushedManifest) -> bool) -> Vec<PushedImage> {
        let shown: Vec<_> = self.tables.manifests().iter().filter(|manifest| is_shown(manifest)).collect();
        let listed: BTreeSet<(&String, &String)> =
            shown.iter().flat_map(|index| index.children.iter().map(|child| (&index.repository, child))).collect();

        let mut rows = Vec::new();
        for manifest in shown {
            rows.extend(manifest.tags.keys().map(|tag| self.row(manifest, Some(tag))));
            if manifest.tags.is_empty() && !listed.contains(&(&manifest.repository, &manifest.digest)) {
                rows.push(self.row(manifest, None));
            }
        }
        rows.sort_by(|one, other| one.repository.cmp(&other.repository).then(other.pushed.cmp(&one.pushed)));
        rows
    }
}

/// Like [`find`], but by the index of blobs, which has each manifest's own digest.
fn by_digest<'a>(tables: &'a Tables, repository: &str, digest: &str) -> Option<&'a Arc<PushedManifest>> {
    let mut with_blob = tables.manifests().by(RecordIndex::Source, digest);
    with_blob.find(|manifest| manifest.repository == repository && manifest.digest == digest)
}

fn is_listed(tables: &Tables, manifest: &PushedManifest) -> bool {
    tables
        .manifests()
        .by(RecordIndex::Name, &manifest.repository)
        .any(|index| index.children.contains(&manifest.digest))
}

/// Removes a manifest, and those of its children that nothing else leads to.
fn remove_with_children(
    tx: &mut Tx<'_>,
    manifest: &PushedManifest,
    in_use: &BTreeSet<String>,
) -> Result<(), StoreError> {
    tx.remove::<PushedManifest>(&manifest.id)?;

    for digest in &manifest.children {
        let Some(child) = by_digest(tx, &manifest.repository, digest).cloned() else { continue };
        // A push that has just sent it again is about to list it in another index.
        let is_awaited = child.pushed > manifest.pushed;
        let is_used = in_use.contains(&format!("{}@{digest}", child.repository));
        if child.tags.is_empty() && !is_awaited && !is_used && !is_listed(tx, &child) {
            tx.remove::<PushedManifest>(&child.id)?;
        }
    }
    Ok(())
}

/// Removes a row of a listing. A manifest goes with its last tag.
fn remove_row(tx: &mut Tx<'_>, row: &PushedImage, in_use: &BTreeSet<String>) -> Result<(), StoreError> {
    let Some(manifest) = by_digest(tx, &row.repository, &row.digest).cloned() else { return Ok(()) };

    let has_other_tags = row.tag.is_some() && manifest.tags.len() > 1;
    let is_used = row.tag.is_some() && in_use.contains(&format!("{}@{}", row.repository, row.digest));
    if has_other_tags || is_used || is_listed(tx, &manifest) {
        return tx.modify::<PushedManifest>(&manifest.id, |manifest| {
            manifest.tags.retain(|tag, _| Some(tag) != row.tag.as_ref())
        });
    }
    remove_with_children(tx, &manifest, in_use)
}

impl ControlApi {
    /// Finds a manifest by a tag or by its digest.
    pub fn pushed_manifest(&self, repository: &str, reference: &str) -> Option<Arc<PushedManifest>> {
        self.inner.store.view(|tables| {
            by_digest(tables, repository, reference).or_else(|| find(tables, repository, reference)).cloned()
        })
    }

    /// Returns the tags of a repository; `None` if it has no manifest.
    pub fn pushed_tags(&self, repository: &str) -> Option<BTreeSet<String>> {
        self.inner.store.view(|tables| {
            let mut manifests = tables.manifests().by(RecordIndex::Name, repository).peekable();
            manifests.peek()?;
            Some(manifests.flat_map(|manifest| manifest.tags.keys().cloned()).collect())
        })
    }

    /// Returns the size of a blob and the nodes that have it, if a manifest of this repository refers to it.
    pub fn pushed_blob(&self, repository: &str, digest: &str) -> Option<(u64, BTreeSet<NodeId>)> {
        self.inner.store.view(|tables| {
            let manifests = || tables.manifests().by(RecordIndex::Source, digest);
            let size = *manifests().find(|manifest| manifest.repository == repository)?.blobs.get(digest)?;
            Some((size, manifests().flat_map(|manifest| manifest.nodes.iter().cloned()).collect()))
        })
    }

    /// Returns how many nodes are to keep each pushed image.
    pub fn wanted_image_copies(&self) -> usize {
        self.inner.store.view(wanted_copies)
    }

    /// Records a manifest whose blobs are on its nodes, and moves its tags to it.
    #[hoist_toolbox::boxed]
    pub async fn add_manifest(&self, new: PushedManifest) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            if let Some(missing) = new.children.iter().find(|child| by_digest(tx, &new.repository, child).is_none()) {
                return Err(ControlError::NoSuchFile { kind: "manifest", name: missing.clone() });
            }

            for tag in new.tags.keys() {
                if let Some(id) = find(tx, &new.repository, tag).map(|earlier| earlier.id.clone()) {
                    tx.modify::<PushedManifest>(&id, |earlier| earlier.tags.retain(|other, _| other != tag))?;
                }
            }

            let Some(id) = by_digest(tx, &new.repository, &new.digest).map(|known| known.id.clone()) else {
                if tx.manifests().len() >= MAX_MANIFESTS {
                    return Err(ControlError::Precondition(format!(
                        "the registry has {MAX_MANIFESTS} manifests, the most: run hoist registry prune"
                    )));
                }
                return Ok(tx.put(new.clone())?);
            };
            Ok(tx.modify::<PushedManifest>(&id, |known| {
                known.tags.extend(new.tags.clone());
                known.nodes.extend(new.nodes.iter().cloned());
                known.pushed = new.pushed;
                known.pushed_by.clone_from(&new.pushed_by);
            })?)
        });
        update.await
    }

    /// Notes which nodes have gained or lost the blobs of some manifests.
    #[hoist_toolbox::boxed]
    pub async fn note_manifest_copies(&self, changes: &[(ManifestId, NodeId, bool)]) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            for (id, node, has_it) in changes {
                if tx.manifests().get(id).is_some() {
                    tx.modify::<PushedManifest>(id, |manifest| {
                        manifest.nodes.retain(|other| other != node);
                        manifest.nodes.extend(has_it.then(|| node.clone()));
                    })?;
                }
            }
            Ok(())
        });
        update.await
    }

    /// Lists the images that the user may view, of all repositories or of those within a project or a repository.
    pub fn pushed_images(&self, within: Option<&str>) -> Vec<PushedImage> {
        let is_shown = |manifest: &PushedManifest| {
            is_within(&manifest.repository, within) && self.may(ProjectRole::View, Some(manifest.project()))
        };
        self.inner.store.view(|tables| Listing::of(tables).rows(is_shown))
    }

    /// Removes a tag, or a manifest with all its tags.
    ///
    /// # Errors
    /// Fails if a service or a job names it, unless it is forced; and for a manifest that an index lists.
    #[hoist_toolbox::boxed]
    pub async fn remove_pushed(
        &self,
        repository: &str,
        reference: &str,
        removal: PushedRemoval,
    ) -> Result<PushedImage, ControlError> {
        let update = self.inner.store.update(|tx| {
            let is_digest = reference.contains(':');
            let name = format!("{repository}{}{reference}", if is_digest { '@' } else { ':' });
            let found = find(tx, repository, reference).or_else(|| by_short_digest(tx, repository, reference));
            let found = found.filter(|_| self.may(ProjectRole::Deploy, Some(repository_project(repository))));
            let manifest = found.cloned().ok_or_else(|| ControlError::NoSuchFile { kind: "image", name: name.clone() })?;

            let listing = Listing::of(tx);
            let row = listing.row(&manifest, (!is_digest).then(|| reference.to_owned()).as_ref());
            let loses_used_tag = is_digest && manifest.tags.keys().any(|tag| listing.row(&manifest, Some(tag)).is_in_use);
            if (row.is_in_use || loses_used_tag) && removal != PushedRemoval::Forced {
                return Err(ControlError::Conflict(format!(
                    "a service, a revision or a job still names {name}; hoist registry rm --force removes it all the same"
                )));
            }
            if is_digest && is_listed(tx, &manifest) {
                return Err(ControlError::Conflict(format!("{name} is a part of an image for several platforms; remove that one")));
            }

            let in_use = listing.in_use;
            match removal {
                PushedRemoval::Exact if is_digest => tx.remove::<PushedManifest>(&manifest.id)?,
                PushedRemoval::Exact => tx.modify::<PushedManifest>(&manifest.id, |manifest| manifest.tags.retain(|tag, _| tag != reference))?,
                PushedRemoval::Whole | PushedRemoval::Forced => remove_row(tx, &row, &in_use)?,
            }
            Ok(row)
        });
        update.await
    }

    /// Removes all but the newest tags of each repository, and the manifests without one. What is in use stays.
    #[hoist_toolbox::boxed]
    pub async fn prune_pushed(&self, options: RegistryPrune) -> Result<Vec<PushedImage>, ControlError> {
        let update = self.inner.store.update(|tx| {
            let listing = Listing::of(tx);
            let mut rows = listing.rows(|manifest| {
                is_within(&manifest.repository, options.within.as_deref())
                    && self.may(ProjectRole::Deploy, Some(manifest.project()))
            });

            let mut seen: BTreeMap<String, usize> = BTreeMap::new();
            rows.retain(|row| {
                let is_old = match row.tag {
                    Some(_) => {
                        *seen.entry(row.repository.clone()).and_modify(|count| *count += 1).or_insert(1) > options.keep
                    }
                    None => tx.now().duration_since(row.pushed) > UNTAGGED_GRACE,
                };
                is_old && !row.is_in_use
            });

            let in_use = listing.in_use;
            for row in rows.iter().filter(|_| !options.dry_run) {
                remove_row(tx, row, &in_use)?;
            }
            Ok(rows)
        });
        update.await
    }
}

/// What goes with a tag or a manifest that is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushedRemoval {
    /// Nothing, as the registries' protocol has it.
    Exact,
    /// What only it leads to.
    Whole,
    /// The same, even if it is in use.
    Forced,
}
