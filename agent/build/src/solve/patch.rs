//! Runs a `COPY` of a large directory from a context as a patch on the layer of the same step in an earlier build.

use std::sync::Arc;

use serde_json::json;

use super::key::{copied, digest};
use super::{GraphSolver, LayeredTree, blocking};
use crate::graph::{CopyOp, FileOrigin, NodeId, StepOp};
use crate::tree::{ConfinedRoot, CopyDestination, CopyListing, CopyPatch, FileSelection, copy, share};
use crate::{BuildBackend, BuildError, DraftLayer};

/// The files of a `COPY` whose layer can be a patch, or the base of patches.
#[derive(Clone)]
pub(super) struct PatchableFiles {
    pub selection: Arc<FileSelection>,
    pub listing: Arc<CopyListing>,
}

/// Returns whether a step does nothing but copy one source of a context. A linked layer may be put on other layers, whose
/// files the whiteouts of a patch would hide.
pub(super) fn is_plain_copy(step: &CopyOp) -> bool {
    let has_one_source = step.sources.len() == 1 && step.inline.is_empty() && step.remote.is_empty();

    matches!(step.from, FileOrigin::Context(_)) && has_one_source && !step.link && !step.parents && !step.unpack
}

impl<W: BuildBackend> GraphSolver<W> {
    /// Returns a step's files, if they have been selected and are suitable for patches.
    pub(super) fn patchable_files(&self, id: NodeId) -> Option<PatchableFiles> {
        self.selected[id].get()?.patchable.clone()
    }

    /// Creates a step's layer as a patch; returns `None` if it must be copied whole.
    pub(super) async fn patch(
        self: &Arc<Self>,
        id: NodeId,
        step: &CopyOp,
        parent: &LayeredTree,
        to: &CopyDestination,
    ) -> Result<Option<W::Draft>, BuildError> {
        let Some(files) = self.patchable_files(id).filter(|_| !self.fresh[id]) else { return Ok(None) };
        let Some(base) = self.find_base(step, parent)? else { return Ok(None) };

        let below = self.mount(parent).await?;
        let (shared, name, destination) = (Arc::clone(&self.shared), base.clone(), to.path.clone());
        let planned = blocking(move || {
            let Some(earlier) = shared.listings.get(&name) else { return Ok(None) };
            Ok(CopyPatch::plan(&files.selection, &files.listing, &earlier, &below, &destination))
        });
        let Some(patch) = planned.await? else { return Ok(None) };

        let worker = &self.shared.worker;
        let lower = self.dirs(parent);
        let draft = worker.draft_patch(&lower, &base).await?;
        let tree = ConfinedRoot::new(worker.mount(lower, Some(&draft)).await?);

        let (from, _, _) = self.open(&step.from).await?;
        let to = CopyDestination { share: self.is_lasting(&step.from)?, ..to.clone() };
        let (layer, base, cancel) = (draft.path(), worker.layer_path(&base), self.cancel.clone());
        blocking(move || {
            patch.prepare_destination(&tree)?;
            let deferred = copy(&from, &patch.selection, &tree, &to, &|| cancel.is_cancelled())?;
            drop(tree);

            share(&deferred, &layer)?;
            patch.finish(&layer, &base)
        })
        .await?;

        Ok(Some(draft))
    }

    /// Returns the whole layer that this step last created or patched, and keeps it until this build ends.
    fn find_base(&self, step: &CopyOp, parent: &LayeredTree) -> Result<Option<String>, BuildError> {
        let cache = &self.shared.cache;
        let Some(key) = cache.alias(&self.series_key(step, parent)?)? else { return Ok(None) };
        let Some((_, earlier)) = cache.find(&key, &self.lease)? else { return Ok(None) };

        // The steps below may have run again under the same keys, with other results.
        if earlier.below().map(|link| &link.id) != parent.top.as_ref().map(|link| &link.id) {
            return Ok(None);
        }

        let whole = |layer: &str| self.shared.worker.patch_base(layer).unwrap_or(layer).to_owned();
        Ok(earlier.own.as_deref().map(whole))
    }

    /// Records a step's new layer, so that the next build of that step can patch it.
    pub(super) async fn offer_as_base(
        &self,
        id: NodeId,
        key: &str,
        parent: &LayeredTree,
        layer: &str,
    ) -> Result<(), BuildError> {
        let (StepOp::Copy(step), Some(files)) = (&self.node(id).op, self.patchable_files(id)) else { return Ok(()) };

        if self.shared.worker.patch_base(layer).is_none() {
            let (shared, layer) = (Arc::clone(&self.shared), layer.to_owned());
            hoist_toolbox::blocking(move || shared.listings.put(&layer, &files.listing)).await;
        }

        self.shared.cache.put_alias(&self.series_key(step, parent)?, key);
        Ok(())
    }

    /// Returns the key that all runs of a step have in common, whatever they copy. It includes the context's directory,
    /// because many projects begin with the same instructions.
    fn series_key(&self, step: &CopyOp, parent: &LayeredTree) -> Result<String, BuildError> {
        let context = match &step.from {
            FileOrigin::Context(name) => Some(self.contexts.get(name.as_deref())?.root.to_string_lossy()),
            FileOrigin::Tree(_) => None,
        };
        let project = self.request.confinement.as_ref().map(|confinement| &confinement.project);
        let image = parent.base.as_ref().map(|base| &base.diff_ids);
        let below = parent.top.as_ref().map(|link| &link.key);
        let what = copied(step, self.request.source_date_epoch);

        Ok(digest(&json!(["series", what, step.sources, step.exclude, context, project, image, below])))
    }
}
