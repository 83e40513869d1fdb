//! The builder's public API. A request is parsed, planned, lowered, solved and exported, in this order.

mod maintenance;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use hoist_oci::Platform;
use tokio_util::sync::CancellationToken;

use self::maintenance::CacheMaintenance;
use crate::bases::BaseImageResolver;
use crate::cache::{BuildCacheStore, ListingStore, now};
use crate::dockerfile::{self, GlobalScope, StagePlan};
use crate::export::{self, PlatformBuild};
use crate::graph::{self, BuildGraph, lower};
use crate::portable::{self, ImportedCaches};
use crate::solve::{CacheMounts, GraphSolver, SharedBuilderState, blocking};
use crate::{
    BuildBackend, BuildError, BuildEvent, BuildEventSender, BuildOutput, BuildRequest, BuildResult, StepId, StepInfo,
};

/// A builder's settings.
#[derive(Debug, Clone)]
pub struct BuilderOptions {
    /// The directory for the cache's records, cache mounts and downloads.
    pub root: PathBuf,
    /// The size in bytes to which the cache is trimmed after a build.
    pub cache_limit: u64,
    /// Maximum number of steps that run at once across all builds; 0 means one per CPU, but at least 2.
    pub parallel: usize,
}

/// Builds images with the help of an engine. Clones share one builder, and builds may run concurrently.
pub struct Builder<W: BuildBackend> {
    /// The directory for the builder's own files.
    root: Arc<Path>,
    shared: Arc<SharedBuilderState<W>>,
    upkeep: Arc<CacheMaintenance>,
}

impl<W: BuildBackend> Clone for Builder<W> {
    fn clone(&self) -> Self {
        Self { root: Arc::clone(&self.root), shared: Arc::clone(&self.shared), upkeep: Arc::clone(&self.upkeep) }
    }
}

impl<W: BuildBackend> Builder<W> {
    /// Opens the cache, and removes unfinished results of interrupted builds.
    ///
    /// # Errors
    /// When the cache's directory cannot be used.
    #[hoist_toolbox::boxed]
    pub async fn open(options: BuilderOptions, worker: W) -> Result<Self, BuildError> {
        let BuilderOptions { root, cache_limit, parallel } = options;
        let (scratch, mounts) = (root.join("tmp"), root.join("mounts"));
        let cache = {
            let (scratch, mounts, database) = (scratch.clone(), mounts.clone(), root.join("cache.redb"));
            blocking(move || {
                if scratch.exists() {
                    fs_err::remove_dir_all(&scratch).map_err(|error| BuildError::io("remove", &scratch, error))?;
                }
                for dir in [&scratch, &mounts] {
                    fs_err::create_dir_all(dir).map_err(|error| BuildError::io("create", dir, error))?;
                }
                BuildCacheStore::open(&database)
            })
            .await?
        };
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let places = if parallel == 0 { processors.max(2) } else { parallel };
        let listings = ListingStore::open(root.join("listings"))?;
        let mounts = CacheMounts::new(mounts);
        let shared = Arc::new(SharedBuilderState::new(worker, cache, listings, scratch, mounts, places));
        let builder = Self { root: root.into(), shared, upkeep: Arc::new(CacheMaintenance::new(cache_limit)) };
        builder.reconcile().await?;
        Ok(builder)
    }

    /// Runs a build and reports its progress as events. Canceling kills running commands and discards their results.
    ///
    /// # Errors
    /// See [`BuildError`].
    #[hoist_toolbox::boxed]
    pub async fn build(
        &self,
        mut request: BuildRequest,
        events: BuildEventSender,
        cancel: CancellationToken,
    ) -> Result<BuildResult, BuildError> {
        if request.source_date_epoch.is_none()
            && let Some(text) = request.args.get("SOURCE_DATE_EPOCH").filter(|text| !text.is_empty())
        {
            let number = text
                .parse()
                .map_err(|_| BuildError::Request(format!("SOURCE_DATE_EPOCH={text}: expected seconds since 1970")))?;
            request.source_date_epoch = Some(number);
        }
        let (sources, targets) = (portable::sources(&request)?, portable::targets(&request)?);
        let platforms = platforms(&request)?;
        let request = Arc::new(request);
        let resolver = BaseImageResolver::new(&self.shared.worker, &request, events.clone());
        let next = || StepId(resolver.reserve_steps(1));
        let (ours, begun, since) = (cancel.child_token(), now(), Instant::now());
        let planning = async {
            let main = platforms.first().cloned().unwrap_or_else(Platform::host);
            let reading = ImportedCaches::read(&self.shared.worker, sources, &main, &events, &next);
            let (imports, graphs) = tokio::join!(reading, self.plan(&request, &resolver, &platforms, &events));
            graphs.map(|graphs| (Arc::new(imports), graphs))
        };
        let (imports, graphs) = tokio::select! {
            planned = planning => planned?,
            () = cancel.cancelled() => return Err(BuildError::Canceled),
        };
        let mut parts = Vec::new();
        for (platform, graph) in platforms.into_iter().zip(graphs) {
            let first = resolver.reserve_steps(graph.nodes.len());
            announce(&graph, first, &events);
            let (shared, with) = (Arc::clone(&self.shared), (Arc::clone(&request), Arc::clone(&imports)));
            let solve = Arc::new(GraphSolver::new(shared, graph, with, events.clone(), ours.clone(), (first, since))?);
            parts.push(PlatformBuild { platform, solve });
        }
        let result = export::run(&parts, (&targets, begun), &next).await;
        ours.cancel();
        let mut asked = Vec::new();
        for PlatformBuild { solve, .. } in &parts {
            solve.tasks.close();
            solve.tasks.wait().await;
            asked.extend(solve.computed_keys());
        }
        let shared = Arc::clone(&self.shared);
        blocking(move || shared.cache.record_use(&asked)).await?;
        drop(parts);
        self.schedule_trim();
        result
    }

    /// Parses the Dockerfile and plans a graph for each platform.
    async fn plan(
        &self,
        request: &BuildRequest,
        resolver: &BaseImageResolver<'_, W>,
        platforms: &[Platform],
        events: &BuildEventSender,
    ) -> Result<Vec<BuildGraph>, BuildError> {
        let file = dockerfile::parse(&request.dockerfile_name, request.dockerfile.as_bytes())?;
        let local = Platform::host();
        let mut graphs = Vec::new();
        for (number, platform) in platforms.iter().enumerate() {
            let global = GlobalScope::for_stage(&file, &request.args, platform, &local, request.target.as_deref())?;
            let plan = StagePlan::new(&file, &global, request.contexts.keys().cloned(), request.target.as_deref())?;
            if number == 0 {
                for name in global.unused(&file) {
                    let message = format!("the Dockerfile has no ARG for the build argument {name:?}");
                    let _ = events.send(BuildEvent::Warning { message, span: None });
                }
            }
            let wanted = graph::references(&file, &plan, request);
            resolver.prefetch(&wanted, platform).await;
            let several = platforms.len() > 1;
            graphs.push(lower(&file, &plan, &global, request, resolver, (platform, several)).await?);
        }
        Ok(graphs)
    }

    /// Returns the directory for the builder's own files.
    pub fn root(&self) -> &Path {
        &self.root
    }
}

/// Returns the requested platforms without duplicates, or this machine's if none is requested.
fn platforms(request: &BuildRequest) -> Result<Vec<Platform>, BuildError> {
    if let (Some(memory), Some(swap)) = (request.resources.memory, request.resources.memory_swap)
        && swap >= 0
        && swap.cast_unsigned() < memory
    {
        return Err(BuildError::Request(
            "--memory-swap is the total of memory and swap, so it cannot be less than --memory".into(),
        ));
    }
    let mut found = Vec::new();
    for text in &request.platforms {
        let platform = text
            .trim()
            .parse()
            .map_err(|_| BuildError::Request(format!("{text:?} is not a valid platform: expected os/arch")))?;
        if !found.contains(&platform) {
            found.push(platform);
        }
    }
    if found.len() > 1 && request.outputs.iter().any(|output| matches!(output, BuildOutput::Docker(..))) {
        return Err(BuildError::Request(
            "an archive for docker load holds one platform: use type=oci, or build one platform at a time".into(),
        ));
    }
    let image = |output: &BuildOutput| matches!(output, BuildOutput::Image(_) | BuildOutput::Oci(..));
    if request.attestations.any() && !(request.outputs.is_empty() || request.outputs.iter().any(image)) {
        return Err(BuildError::Request(
            "attestations (--provenance, --sbom) require an image output: use type=image, registry or oci".into(),
        ));
    }
    if found.is_empty() {
        found.push(Platform::host());
    }
    Ok(found)
}

/// Reports a graph's steps before any of them runs.
fn announce(graph: &BuildGraph, first: u32, events: &BuildEventSender) {
    let step = |id: usize| StepId(first + u32::try_from(id).unwrap_or(u32::MAX));
    for (id, node) in graph.nodes.iter().enumerate() {
        let _ = events.send(BuildEvent::Planned(StepInfo {
            id: step(id),
            name: node.name.clone(),
            stage: Some(node.stage.clone()),
            span: Some(node.span),
            inputs: node.inputs().into_iter().map(step).collect(),
        }));
    }
    for (message, span) in &graph.warnings {
        let _ = events.send(BuildEvent::Warning { message: message.clone(), span: Some(*span) });
    }
}
