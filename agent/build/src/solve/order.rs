//! Schedules the steps. A single loop requests trees and receives the results. Steps wait in a list rather than inside
//! the step that needs them, so that a chain of any length uses memory but no stack.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, FuturesUnordered};

use super::{GraphSolver, LayeredTree};
use crate::graph::{FileOrigin, NodeId, StepOp};
use crate::{BuildBackend, BuildError};

/// The maximum number of contexts, downloads and repositories that are read concurrently.
const MAX_CONCURRENT_SOURCE_READS: usize = 4;

/// A message to the loop.
enum SolverMessage {
    /// A step's tree was found or created.
    Tree(NodeId, Arc<LayeredTree>),
    /// No cache contains the step: it must be run.
    Missing(NodeId),
    /// The sources of a step were read in advance.
    Read,
}

/// Steps that wait for their inputs.
#[derive(Default)]
struct BlockedSteps {
    /// The number of missing inputs of each step.
    lacks: HashMap<NodeId, usize>,
    /// The steps that wait for each tree.
    users: HashMap<NodeId, Vec<NodeId>>,
}

impl BlockedSteps {
    /// Returns the steps whose inputs are complete now that this tree exists.
    fn arrived(&mut self, id: NodeId) -> Vec<NodeId> {
        let mut ready = self.users.remove(&id).unwrap_or_default();
        ready.retain(|user| {
            let lacks = self.lacks.entry(*user).or_default();
            *lacks = lacks.saturating_sub(1);
            *lacks == 0
        });
        ready
    }
}

type SolverFutures = FuturesUnordered<BoxFuture<'static, Result<SolverMessage, BuildError>>>;

impl<W: BuildBackend> GraphSolver<W> {
    /// Finds or creates a step's tree, after those steps that it needs and no cache contains.
    pub(super) async fn tree(self: &Arc<Self>, target: NodeId) -> Result<Arc<LayeredTree>, BuildError> {
        let mut asked = vec![false; self.graph.nodes.len()];
        let mut waiting = BlockedSteps::default();
        let mut work = SolverFutures::new();
        asked[target] = true;
        work.push(Arc::clone(self).look_up_in_caches(target).boxed());
        while let Some(news) = work.next().await {
            match news? {
                SolverMessage::Read => {}
                SolverMessage::Tree(id, tree) if id == target => {
                    let _ = self.trees[id].set(Arc::clone(&tree));
                    return Ok(tree);
                }
                SolverMessage::Tree(id, tree) => {
                    let _ = self.trees[id].set(tree);
                    for ready in waiting.arrived(id) {
                        work.push(Arc::clone(self).make(ready).boxed());
                    }
                }
                SolverMessage::Missing(id) => {
                    let mut lacks = 0;
                    for input in self.node(id).inputs() {
                        if self.trees[input].get().is_some() {
                            continue;
                        }
                        lacks += 1;
                        waiting.users.entry(input).or_default().push(id);
                        if !std::mem::replace(&mut asked[input], true) {
                            work.push(Arc::clone(self).look_up_in_caches(input).boxed());
                        }
                    }
                    waiting.lacks.insert(id, lacks);
                    if lacks == 0 {
                        work.push(Arc::clone(self).make(id).boxed());
                    } else if self.copies_from_outside(id) {
                        work.push(Arc::clone(self).read_ahead(id).boxed());
                    }
                }
            }
        }
        Err(BuildError::Engine("the build ended without a result".into()))
    }

    /// Looks for a step's tree in the caches.
    async fn look_up_in_caches(self: Arc<Self>, id: NodeId) -> Result<SolverMessage, BuildError> {
        if let StepOp::Image(image) = &self.node(id).op {
            self.report_cached(id);
            return Ok(SolverMessage::Tree(id, Arc::new(LayeredTree { base: Some(image.clone()), top: None })));
        }
        if self.fresh[id] {
            return Ok(SolverMessage::Missing(id));
        }
        self.keyed.get_or_try_init(|| self.find_keys()).await?;
        let known = match self.keys[id].get() {
            Some(key) => self.cached_tree(id, key).await?,
            None => None,
        };
        Ok(known.map_or(SolverMessage::Missing(id), |tree| SolverMessage::Tree(id, Arc::new(tree))))
    }

    /// Determines the keys of all steps that can be known before anything runs. Each step comes after those that it
    /// needs.
    async fn find_keys(self: &Arc<Self>) -> Result<(), BuildError> {
        let ids = || (0..self.graph.nodes.len()).filter(|id| !self.fresh[*id]);
        // Process the steps in file order, so that the first error is the one reported.
        let copies: Vec<NodeId> = ids().filter(|id| self.copies_from_outside(*id)).collect();
        let mut reading = stream::iter(copies)
            .map(|id| {
                let this = Arc::clone(self);
                async move { (id, this.read(id).await) }
            })
            .buffered(MAX_CONCURRENT_SOURCE_READS);
        while let Some((id, read)) = reading.next().await {
            read.map_err(|error| self.fail(id, error))?;
        }
        for id in ids() {
            self.key(id, false).await?;
        }
        Ok(())
    }

    /// Returns whether a step copies files that no other step creates, which can be read at any time.
    fn copies_from_outside(&self, id: NodeId) -> bool {
        matches!(&self.node(id).op, StepOp::Copy(copy) if matches!(copy.from, FileOrigin::Context(_)))
    }

    async fn read(self: &Arc<Self>, id: NodeId) -> Result<(), BuildError> {
        match &self.node(id).op {
            StepOp::Copy(copy) => self.selected_files(id, copy).await.map(drop),
            _ => Ok(()),
        }
    }

    async fn read_ahead(self: Arc<Self>, id: NodeId) -> Result<SolverMessage, BuildError> {
        self.read(id).await.map_err(|error| self.fail(id, error))?;
        Ok(SolverMessage::Read)
    }

    /// Creates a step's tree. Its input trees must already exist.
    async fn make(self: Arc<Self>, id: NodeId) -> Result<SolverMessage, BuildError> {
        let inputs: HashMap<NodeId, Arc<LayeredTree>> =
            self.node(id).inputs().into_iter().filter_map(|id| Some((id, self.trees[id].get().cloned()?))).collect();
        let key = self.key(id, true).await?;
        let key = key.ok_or_else(|| BuildError::Engine("a step has no key".into()))?;
        let layer = self.layer_key(id, &inputs).await.map_err(|error| self.fail(id, error))?;
        if let Some(layer) = layer.as_ref().filter(|_| !self.fresh[id])
            && let Some(tree) = self.reuse_linked_layer(id, &key, layer, &inputs).await?
        {
            return Ok(SolverMessage::Tree(id, tree));
        }
        let tree = self.make_once(id, key.clone(), inputs).await?;
        if let Some(layer) = layer {
            self.shared.cache.put_alias(&layer, &key);
        }
        Ok(SolverMessage::Tree(id, tree))
    }
}
