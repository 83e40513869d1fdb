//! Writes a cache: selects the steps, then writes their layers, and then the document.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::cache::TreeLink;
use crate::portable::{
    CACHE_CONFIG_MEDIA_TYPE, CacheConfigDocument, CacheConfigLayer, CacheExportTarget, CacheLayerAnnotations,
    ExportedStep, ExportedSteps,
};
use crate::solve::{GraphSolver, LayeredTree, blocking};
use crate::{BuildBackend, BuildError, BuildEvent, CacheDocument, LayerBlob, StepId};

/// Maximum number of layers that are written at once.
const MAX_CONCURRENT_UPLOADS: usize = 4;

/// The location of a step's layer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum CacheLayerSource {
    /// A layer on this machine, by name.
    Here(String),
    /// A layer of the existing cache at the target, by its number there.
    There(usize),
}

/// The steps to write, with their layers in the order of the manifest.
#[derive(Default)]
struct CacheExportPlan {
    steps: BTreeMap<String, ExportedStep>,
    aliases: BTreeMap<String, String>,
    layers: Vec<CacheLayerSource>,
    numbers: BTreeMap<CacheLayerSource, usize>,
}

impl CacheExportPlan {
    fn layer(&mut self, source: CacheLayerSource) -> usize {
        *self.numbers.entry(source.clone()).or_insert_with(|| {
            self.layers.push(source);
            self.layers.len() - 1
        })
    }

    /// Adds the steps of a tree that are not in the plan yet, oldest first.
    fn tree<W: BuildBackend>(&mut self, solve: &GraphSolver<W>, top: Option<&TreeLink>) -> Result<(), BuildError> {
        let links = top.into_iter().flat_map(TreeLink::iter_from_top);
        let mut new: Vec<&TreeLink> = links.take_while(|link| !self.steps.contains_key(&link.key)).collect();
        while let Some(link) = new.pop() {
            let known = solve.shared.cache.record(&link.key)?.unwrap_or_default();
            let step = ExportedStep {
                below: link.below().map(|below| below.key.clone()),
                layer: link.own.clone().map(|name| self.layer(CacheLayerSource::Here(name))),
                created_at: link.created_at,
                kind: known.kind,
                description: known.description,
                size: known.size,
                took: known.took,
            };
            self.steps.insert(link.key.clone(), step);
        }
        Ok(())
    }

    /// Adds a step that only the existing cache at the target has, and the steps below it.
    fn carry_over(&mut self, key: &str, there: &ExportedSteps) {
        for key in there.chain(key).unwrap_or_default() {
            if self.steps.contains_key(&key) {
                continue;
            }
            let mut step = there.steps[&key].clone();
            step.layer = step.layer.map(|number| self.layer(CacheLayerSource::There(number)));
            self.steps.insert(key, step);
        }
    }
}

/// Returns the inline cache of an image: its own steps. Their layers are numbered after the `base` layers of the base
/// image.
pub(super) fn inline<W: BuildBackend>(
    solve: &GraphSolver<W>,
    tree: &LayeredTree,
    base: usize,
) -> Result<ExportedSteps, BuildError> {
    let mut plan = CacheExportPlan::default();
    plan.tree(solve, tree.top.as_deref())?;
    // A tree's layers are numbered from the oldest, as the image's are.
    let shift = |mut step: ExportedStep| {
        step.layer = step.layer.map(|number| number + base);
        step.took = 0;
        step
    };
    let steps: BTreeMap<String, ExportedStep> = plan.steps.into_iter().map(|(key, step)| (key, shift(step))).collect();
    let mut aliases = solve.aliases();
    aliases.retain(|_, key| steps.contains_key(key));
    Ok(ExportedSteps { steps, aliases, ..ExportedSteps::new() })
}

/// Writes a cache of the results in `built`, which has one for each platform.
pub(super) async fn write<W: BuildBackend>(
    built: &[(Arc<GraphSolver<W>>, Arc<LayeredTree>)],
    target: &CacheExportTarget,
    step: StepId,
) -> Result<(), BuildError> {
    let Some((first, _)) = built.first() else { return Ok(()) };
    // Layers that only the existing cache has keep their compression. With `force` they must not, so they are imported
    // and compressed again.
    let there = first.imports.steps_at_location(&target.place).filter(|_| !target.force);
    let mut plan = CacheExportPlan::default();
    for (solve, tree) in built {
        plan.tree(solve, tree.top.as_deref())?;
        plan.aliases.extend(solve.aliases());
        if !target.all {
            continue;
        }
        for (id, key) in solve.keys_of_nodes() {
            if let Some((_, tree)) = solve.shared.cache.find(&key, &solve.lease)? {
                plan.tree(solve, Some(&tree))?;
            } else if let Some((steps, _)) = there.filter(|(steps, _)| steps.chain(&key).is_some()) {
                plan.carry_over(&key, steps);
            } else if let Some(tree) = solve.import(id, &key).await? {
                plan.tree(solve, Some(&tree))?;
            }
        }
    }
    // Drop aliases that refer to steps that are not in this cache.
    plan.aliases.retain(|_, key| plan.steps.contains_key(key));
    let layers: Vec<(LayerBlob, String)> = stream::iter(plan.layers.iter().cloned())
        .map(|source| put(first, target, step, source, there.map(|(_, layers)| layers)))
        .buffered(MAX_CONCURRENT_UPLOADS)
        .try_collect()
        .await?;
    let parents = parents(&plan.steps);
    let document = CacheConfigDocument {
        layers: layers
            .iter()
            .enumerate()
            .map(|(number, (blob, diff_id))| CacheConfigLayer {
                blob: blob.digest.clone(),
                parent: parents.get(&number).map_or(-1, |parent| i64::try_from(*parent).unwrap_or(-1)),
                annotations: CacheLayerAnnotations {
                    media_type: blob.media_type.clone(),
                    diff_id: diff_id.clone(),
                    size: blob.size,
                },
            })
            .collect(),
        hoist: Some(ExportedSteps { steps: plan.steps, aliases: plan.aliases, ..ExportedSteps::new() }),
    };
    let config = serde_json::to_vec(&document)
        .map_err(|error| BuildError::Engine(format!("cannot serialize the cache config: {error}")))?;
    let layers = layers.into_iter().map(|(blob, _)| blob).collect();
    let document = CacheDocument { kind: CACHE_CONFIG_MEDIA_TYPE.into(), config, layers };
    first.shared.worker.put_cache(target.place.clone(), document).await.map(drop)
}

/// Returns the next layer below each layer, as far as the steps show it.
fn parents(steps: &BTreeMap<String, ExportedStep>) -> BTreeMap<usize, usize> {
    let mut found = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for step in steps.values() {
        let Some(number) = step.layer.filter(|number| seen.insert(*number)) else { continue };
        let mut below = step.below.as_ref();
        while let Some(step) = below.and_then(|key| steps.get(key)) {
            if let Some(parent) = step.layer {
                found.insert(number, parent);
                break;
            }
            below = step.below.as_ref();
        }
    }
    found
}

/// Writes a layer to the target, unless it comes from there; returns its blob and the digest of its uncompressed
/// archive.
async fn put<W: BuildBackend>(
    solve: &Arc<GraphSolver<W>>,
    target: &CacheExportTarget,
    step: StepId,
    source: CacheLayerSource,
    there: Option<&[(LayerBlob, String)]>,
) -> Result<(LayerBlob, String), BuildError> {
    let name = match source {
        CacheLayerSource::Here(name) => name,
        CacheLayerSource::There(number) => {
            let layer = there.and_then(|layers| layers.get(number)).cloned();
            return layer.ok_or_else(|| BuildError::Engine("a cache layer is missing".into()));
        }
    };
    let mut digest = solve.describe(name.clone()).await?;
    let events = solve.events.clone();
    let report = Arc::new(move |part: String, current, total| {
        let _ = events.send(BuildEvent::Progress { step, part, current, total });
    });
    let known = digest.blobs.get(&target.compression).filter(|_| !target.force).cloned();
    let worker = &solve.shared.worker;
    let blob = worker
        .put_layer(target.place.clone(), name.clone(), known.clone(), (target.compression, target.level), report)
        .await?;
    if known.as_ref() != Some(&blob) {
        digest.blobs.insert(target.compression, blob.clone());
        let (shared, digest) = (Arc::clone(&solve.shared), digest.clone());
        blocking(move || shared.cache.put_layer(&name, &digest)).await?;
    }
    Ok((blob, digest.diff_id.to_string()))
}
