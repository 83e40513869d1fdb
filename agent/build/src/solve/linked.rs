//! `COPY --link`: its layer is independent of those below, so it is used again when they have changed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use serde_json::json;

use super::key::{copied, digest};
use super::{GraphSolver, LayeredTree};
use crate::graph::{NodeId, StepOp};
use crate::{BuildBackend, BuildError};

impl<W: BuildBackend> GraphSolver<W> {
    /// Returns the key of a linked step's own layer: what is copied, and the state of the destination's parent
    /// directories below. Returns `None` for other steps, and if the owner is a name, which must be looked up in the
    /// layers below.
    pub(super) async fn layer_key(
        self: &Arc<Self>,
        id: NodeId,
        inputs: &HashMap<NodeId, Arc<LayeredTree>>,
    ) -> Result<Option<String>, BuildError> {
        let StepOp::Copy(copy) = &self.node(id).op else { return Ok(None) };
        let by_name = copy.chown.as_ref().is_some_and(|owner| owner.bytes().any(|byte| byte.is_ascii_alphabetic()));
        if !copy.link || by_name {
            return Ok(None);
        }
        let below = self.below(id, inputs);
        let looks = self.parent_dir_attributes(self.dirs(&below), &copy.destination).await?;
        let mut looks: Vec<_> = looks.into_iter().collect();
        looks.sort();
        let chosen = self.selected_files(id, copy).await?;
        Ok(Some(digest(&json!(["linked", copied(copy, self.request.source_date_epoch), looks, chosen.digest]))))
    }

    /// Puts the layer of an earlier build on top of the current layers below, if there is one.
    pub(super) async fn reuse_linked_layer(
        self: &Arc<Self>,
        id: NodeId,
        key: &str,
        layer: &str,
        inputs: &HashMap<NodeId, Arc<LayeredTree>>,
    ) -> Result<Option<Arc<LayeredTree>>, BuildError> {
        let begun = Instant::now();
        let Some(earlier) = self.shared.cache.alias(layer)? else { return Ok(None) };
        let Some((_, earlier)) = self.shared.cache.find(&earlier, &self.lease)? else { return Ok(None) };
        let below = self.merge_layers_if_needed(self.below(id, inputs)).await?;
        // The layer still belongs to the earlier step, which the cache removes last.
        let tree = self.record(id, key.to_owned(), &below, (earlier.own.clone(), None), begun).await?;
        self.report_cached(id);
        Ok(Some(Arc::new(tree)))
    }

    /// Returns the tree that a step is based on.
    pub(super) fn below(&self, id: NodeId, inputs: &HashMap<NodeId, Arc<LayeredTree>>) -> Arc<LayeredTree> {
        self.node(id).parent.and_then(|parent| inputs.get(&parent).cloned()).unwrap_or_default()
    }
}
