//! Executes a graph: reuses cached results and runs the other steps, as many at once as the limit allows.
//!
//! The first thing determined for a step is its key: what it does and what it reads, but never when. The key of a
//! `COPY` from a stage depends on the copied content. The cache also stores this key under the instruction's definition
//! and the stage's key, so that a build whose results are all known runs nothing and mounts nothing.

mod context;
mod copy;
mod describe;
mod downloads;
mod import;
mod key;
mod linked;
mod mounts;
mod no_cache;
mod order;
mod output;
mod patch;
mod repositories;
mod run;
mod shared;

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cache::{LayerLease, StepRecord, TreeLink, now};
use crate::graph::{BuildGraph, NodeId, StepNode, StepOp};
use crate::portable::ImportedCaches;
use crate::{BaseImage, BuildBackend, BuildError, BuildEvent, BuildEventSender, BuildRequest, DraftLayer, StepId};

use context::BuildContexts;
pub(crate) use mounts::CacheMounts;
pub(crate) use shared::SharedBuilderState;

/// Builds that start within this time of each other count as started together.
const CONCURRENT_START_WINDOW: Duration = Duration::from_secs(1);

/// Maximum number of layers in a tree. A kernel can mount 500 together, and commands need some for their mounts.
const MAX_TREE_LAYERS: usize = 400;

/// A file tree: layers on top of an image's.
#[derive(Clone, Default)]
pub(crate) struct LayeredTree {
    pub base: Option<BaseImage>,
    /// The last step's part, if there are any steps.
    pub top: Option<Arc<TreeLink>>,
}

impl LayeredTree {
    /// Returns the parts of its steps, the last one first.
    pub(crate) fn links(&self) -> impl Iterator<Item = &TreeLink> {
        self.top.iter().flat_map(|top| top.iter_from_top())
    }

    /// Returns the names of its own layers, oldest first.
    pub(crate) fn layers(&self) -> Vec<String> {
        let mut layers: Vec<String> = self.links().filter_map(|link| link.own.clone()).collect();
        layers.reverse();
        layers
    }
}

/// A running build for one platform.
pub(crate) struct GraphSolver<W: BuildBackend> {
    pub shared: Arc<SharedBuilderState<W>>,
    pub graph: BuildGraph,
    pub request: Arc<BuildRequest>,
    pub imports: Arc<ImportedCaches>,
    pub file: String,
    pub events: BuildEventSender,
    pub cancel: CancellationToken,
    pub lease: LayerLease,
    /// The event number of the first node.
    pub first: u32,
    /// When this build began.
    since: Instant,
    contexts: BuildContexts,
    /// For each node, whether it must run even if its result is cached, because that was requested or because it builds
    /// on such a node.
    fresh: Vec<bool>,
    keys: Vec<OnceCell<String>>,
    /// Set once all keys that can be known in advance have been determined.
    keyed: OnceCell<()>,
    trees: Vec<OnceCell<Arc<LayeredTree>>>,
    selected: Vec<OnceCell<Arc<copy::SelectedFiles>>>,
    /// Maps definition keys to content keys, as far as this build has needed them.
    aliases: Mutex<BTreeMap<String, String>>,
    /// The caches that this build has mounted so far, by id.
    mount_uses: Mutex<HashMap<String, Arc<mounts::CacheMountUse>>>,
    told: Mutex<HashMap<NodeId, ()>>,
    failure: Mutex<Option<BuildError>>,
    pub tasks: TaskTracker,
}

impl<W: BuildBackend> GraphSolver<W> {
    pub(crate) fn new(
        shared: Arc<SharedBuilderState<W>>,
        graph: BuildGraph,
        (request, imports): (Arc<BuildRequest>, Arc<ImportedCaches>),
        events: BuildEventSender,
        cancel: CancellationToken,
        (first, since): (u32, Instant),
    ) -> Result<Self, BuildError> {
        let count = graph.nodes.len();
        // Nodes come after all nodes that they need.
        let mut fresh: Vec<bool> = Vec::with_capacity(count);
        for node in &graph.nodes {
            let above = |id: &NodeId| fresh[*id];
            fresh.push(match &node.op {
                StepOp::Image(_) => false,
                // The copied content is part of its key, so only the parent matters.
                StepOp::Copy(_) => node.fresh || node.parent.iter().any(above),
                _ => node.fresh || node.inputs().iter().any(above),
            });
        }
        Ok(Self {
            fresh,
            lease: shared.cache.lease(),
            contexts: BuildContexts::new(&request)?,
            file: request.dockerfile_name.clone(),
            keys: std::iter::repeat_with(OnceCell::new).take(count).collect(),
            keyed: OnceCell::new(),
            trees: std::iter::repeat_with(OnceCell::new).take(count).collect(),
            selected: std::iter::repeat_with(OnceCell::new).take(count).collect(),
            aliases: Mutex::default(),
            mount_uses: Mutex::default(),
            told: Mutex::default(),
            failure: Mutex::default(),
            tasks: TaskTracker::new(),
            shared,
            graph,
            request,
            imports,
            events,
            cancel,
            first,
            since,
        })
    }

    pub(crate) fn step(&self, id: NodeId) -> StepId {
        StepId(self.first + u32::try_from(id).unwrap_or(u32::MAX))
    }

    fn tell(&self, event: BuildEvent) {
        // Events are optional, so it is not an error if nothing receives them.
        let _ = self.events.send(event);
    }

    /// Builds a tree. A failure cancels all other steps; returns once they have ended.
    pub(crate) async fn finish(self: &Arc<Self>, id: NodeId) -> Result<Arc<LayeredTree>, BuildError> {
        let canceled = self.cancel.clone();
        let result = tokio::select! {
            result = self.tree(id) => result,
            () = canceled.cancelled() => Err(BuildError::Canceled),
        };
        self.tasks.close();
        if result.is_err() {
            self.cancel.cancel();
        }
        self.tasks.wait().await;
        let failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner).take();
        match (result, failure) {
            (_, Some(failure)) => Err(failure),
            (result, None) => result,
        }
    }

    /// Builds a step's tree. If another build is running the same step, waits for it and uses its result.
    async fn make_once(
        self: &Arc<Self>,
        id: NodeId,
        key: String,
        inputs: HashMap<NodeId, Arc<LayeredTree>>,
    ) -> Result<Arc<LayeredTree>, BuildError> {
        let fresh = self.fresh[id];
        let mine = self.shared.step_lock(&key);
        let (_only_here, waited) = match mine.try_lock() {
            Ok(turn) => (turn, false),
            Err(_) => tokio::select! {
                turn = mine.lock() => (turn, true),
                () = self.cancel.cancelled() => return Err(BuildError::Canceled),
            },
        };
        // If a build that started at the same time has just run this step again, its result is recent enough.
        let since =
            if waited { self.since.checked_sub(CONCURRENT_START_WINDOW).unwrap_or(self.since) } else { self.since };
        if (!fresh || self.shared.reruns.succeeded_since(&key, since))
            && let Some(tree) = self.cached_tree(id, &key).await?
        {
            return Ok(Arc::new(tree));
        }
        let this = Arc::clone(self);
        // Use a separate task, which runs to completion even if the caller stops waiting for it.
        let work = self.tasks.spawn(async move {
            let begun = Instant::now();
            let done = Arc::clone(&this).work(id, key.clone(), inputs).await;
            if fresh && done.is_ok() {
                this.shared.reruns.record(&key, begun);
            }
            done.map_err(|error| this.fail(id, error))
        });
        match work.await {
            Ok(done) => done.map(Arc::new),
            Err(error) => Err(self.fail(id, BuildError::Engine(format!("a step ended without a result: {error}")))),
        }
    }

    /// Records the first failure, and cancels everything else.
    fn fail(&self, id: NodeId, error: BuildError) -> BuildError {
        let error = self.at(id, error);
        if matches!(error, BuildError::Canceled) {
            self.tell(BuildEvent::Canceled { step: self.step(id) });
            return error;
        }
        self.tell(BuildEvent::Failed { step: self.step(id), message: error.message() });
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        if failure.is_none() {
            *failure = Some(error);
        }
        self.cancel.cancel();
        BuildError::Canceled
    }

    /// Adds the failed step to an error as context.
    pub(crate) fn at(&self, id: NodeId, error: BuildError) -> BuildError {
        let node = &self.graph.nodes[id];
        match error {
            BuildError::Canceled
            | BuildError::Dockerfile(_)
            | BuildError::Command { .. }
            | BuildError::Step { .. }
            | BuildError::Cache { .. } => error,
            other => BuildError::Step {
                file: self.file.clone(),
                line: node.span.start.line,
                span: node.span,
                instruction: node.instruction.clone(),
                message: other.message(),
            },
        }
    }

    /// Returns the cached tree for a key, from this machine's cache or an imported one.
    async fn cached_tree(self: &Arc<Self>, id: NodeId, key: &str) -> Result<Option<LayeredTree>, BuildError> {
        let top = match self.shared.cache.find(key, &self.lease)? {
            Some((_, top)) => top,
            None if self.imports.has(key) => match self.import(id, key).await {
                Ok(Some(top)) => top,
                Ok(None) => return Ok(None),
                Err(BuildError::Canceled) => return Err(BuildError::Canceled),
                // A step that cannot be fetched can still be run.
                Err(error) => {
                    let message = format!("a cached step could not be fetched: {}", error.message());
                    self.tell(BuildEvent::Warning { message, span: Some(self.graph.nodes[id].span) });
                    return Ok(None);
                }
            },
            None => return Ok(None),
        };
        self.report_cached(id);
        Ok(Some(LayeredTree { base: self.base(id), top: Some(top) }))
    }

    /// Records the content key that a definition key resolved to.
    fn record_alias(&self, definition: &str, key: &str) {
        let mut aliases = self.aliases.lock().unwrap_or_else(PoisonError::into_inner);
        aliases.insert(definition.to_owned(), key.to_owned());
    }

    /// Returns the map from definition keys to content keys.
    pub(crate) fn aliases(&self) -> BTreeMap<String, String> {
        self.aliases.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reports a step and all its dependencies as cached.
    fn report_cached(&self, id: NodeId) {
        let mut todo = vec![id];
        while let Some(id) = todo.pop() {
            let new = self.told.lock().unwrap_or_else(PoisonError::into_inner).insert(id, ()).is_none();
            if new {
                self.tell(BuildEvent::Cached { step: self.step(id) });
                todo.extend(self.graph.nodes[id].inputs());
            }
        }
    }

    /// Returns the image at the bottom of a step's tree.
    pub(crate) fn base(&self, id: NodeId) -> Option<BaseImage> {
        let mut at = Some(id);
        while let Some(id) = at {
            let node = &self.graph.nodes[id];
            if let StepOp::Image(image) = &node.op {
                return Some(image.clone());
            }
            at = node.parent;
        }
        None
    }

    /// Returns the directories of a tree, top first.
    pub(crate) fn dirs(&self, tree: &LayeredTree) -> Vec<PathBuf> {
        let worker = &self.shared.worker;
        let layers = tree.links().filter_map(|link| link.own.as_deref());
        let parts = layers.flat_map(|layer| std::iter::once(layer).chain(worker.patch_base(layer)));
        let own = parts.map(|part| worker.layer_path(part));
        own.chain(tree.base.iter().flat_map(|base| base.dirs.iter().cloned())).collect()
    }

    /// Runs a step, and returns its tree.
    async fn work(
        self: Arc<Self>,
        id: NodeId,
        key: String,
        inputs: HashMap<NodeId, Arc<LayeredTree>>,
    ) -> Result<LayeredTree, BuildError> {
        let node = &self.graph.nodes[id];
        let parent = self.merge_layers_if_needed(self.below(id, &inputs)).await?;
        // Lock the cache mounts before waiting for permission to run. Otherwise steps with permission could wait for
        // mounts that are locked by steps without it, and none could continue.
        let mounts = self.lock_mounts(node).await?;
        let _place = tokio::select! {
            place = self.shared.places.acquire() => place.map_err(|error| BuildError::Engine(error.to_string()))?,
            () = self.cancel.cancelled() => return Err(BuildError::Canceled),
        };
        self.told.lock().unwrap_or_else(PoisonError::into_inner).insert(id, ());
        self.tell(BuildEvent::Started { step: self.step(id) });
        let begun = Instant::now();
        let draft = match &node.op {
            StepOp::Image(_) => None,
            StepOp::Run(run) => self.run(id, run, &parent, &inputs, mounts).await?,
            StepOp::Copy(copy) => self.copy(id, copy, &parent).await?,
            StepOp::Workdir(dir) => self.workdir(dir, &parent).await?,
        };
        let (own, size) = match draft {
            Some(draft) => self.keep(draft).await?,
            None => (None, 0),
        };
        if let Some(layer) = &own {
            self.offer_as_base(id, &key, &parent, layer).await?;
            self.describe_ahead(id, layer.clone());
        }

        // A patch keeps its base on the disk, so it counts with all its files against the cache's limit.
        let size = self.patchable_files(id).map_or(size, |files| files.selection.size());
        let tree = self.record(id, key, &parent, (own, Some(size)), begun).await?;
        self.tell(BuildEvent::Done { step: self.step(id) });
        Ok(tree)
    }

    /// Merges a tree's own layers into one before there are more than the kernel can mount together.
    async fn merge_layers_if_needed(&self, tree: Arc<LayeredTree>) -> Result<Arc<LayeredTree>, BuildError> {
        let own = tree.layers();
        let is_too_deep = self.dirs(&tree).len() >= MAX_TREE_LAYERS;
        let Some(last) = tree.top.as_ref().filter(|_| own.len() > 1 && is_too_deep) else {
            return Ok(tree);
        };
        let draft = self.shared.worker.join(own).await?;
        let name = draft.name().to_owned();
        self.lease.add(&name);
        self.shared.worker.keep(draft).await?;
        // The merged layer does not show what each step contributed, so only the last step is listed.
        let link = self.shared.cache.link(&last.key, Some(name), last.created_at, None);
        Ok(Arc::new(LayeredTree { base: tree.base.clone(), top: Some(link) }))
    }

    /// Keeps a layer unless it is empty; returns its name and its size in bytes.
    async fn keep(&self, draft: W::Draft) -> Result<(Option<String>, u64), BuildError> {
        let (path, latest) = (draft.path(), self.request.source_date_epoch);
        let size = blocking(move || output::finalize_layer(&path, latest)).await?;
        let Some(size) = size else { return Ok((None, 0)) };
        let name = draft.name().to_owned();
        self.lease.add(&name);
        self.shared.worker.keep(draft).await?;
        Ok((Some(name), size))
    }

    /// Records a step and its layer. Without a size, the layer belongs to the record of another step.
    async fn record(
        &self,
        id: NodeId,
        key: String,
        parent: &LayeredTree,
        (own, size): (Option<String>, Option<u64>),
        begun: Instant,
    ) -> Result<LayeredTree, BuildError> {
        let node = &self.graph.nodes[id];
        let created_at = self.request.source_date_epoch.unwrap_or_else(now);
        let top = self.shared.cache.link(&key, own.clone(), created_at, parent.top.clone());
        let record = StepRecord {
            own: own.filter(|_| size.is_some()),
            parents: parent.top.iter().map(|link| link.key.clone()).collect(),
            kind: "regular".into(),
            description: node.name.clone(),
            size: size.unwrap_or(0),
            created_at: now(),
            last_used_at: now(),
            uses: 0,
            took: u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX),
            ..StepRecord::default()
        };
        let (shared, tree) = (Arc::clone(&self.shared), Arc::clone(&top));
        blocking(move || shared.cache.put(&key, record, &tree)).await?;
        Ok(LayeredTree { base: parent.base.clone(), top: Some(top) })
    }

    /// Returns the keys of all steps for which one was determined.
    pub(crate) fn computed_keys(&self) -> Vec<String> {
        self.keys.iter().filter_map(|key| key.get().cloned()).collect()
    }

    /// Returns the known keys by step.
    pub(crate) fn keys_of_nodes(&self) -> HashMap<NodeId, String> {
        self.keys.iter().enumerate().filter_map(|(id, key)| Some((id, key.get()?.clone()))).collect()
    }

    /// Returns the addresses and digests of everything except images that came over the network.
    pub(crate) fn remote_materials(&self) -> Vec<(String, String)> {
        let chosen = self.selected.iter().filter_map(OnceCell::get);
        chosen
            .flat_map(|chosen| {
                let files = chosen.downloads.iter().map(|file| (file.url.clone(), format!("sha256:{}", file.digest)));
                files
                    .chain(chosen.repositories.iter().map(repositories::ResolvedRepository::material))
                    .collect::<Vec<_>>()
            })
            .collect()
    }

    fn node(&self, id: NodeId) -> &StepNode {
        &self.graph.nodes[id]
    }
}

/// Like [`hoist_toolbox::blocking`], for work that fails with this crate's errors.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BuildError> + Send + 'static,
) -> Result<T, BuildError> {
    hoist_toolbox::blocking(work).await
}
