//! Takes steps from external caches. A layer is fetched only when a tree needs it.

use std::sync::Arc;

use futures_util::future::try_join_all;

use super::{GraphSolver, LayeredTree, blocking};
use crate::cache::{StepRecord, TreeLink, now};
use crate::graph::NodeId;
use crate::portable::ExportedStep;
use crate::{BuildBackend, BuildError, BuildEvent, DraftLayer, ExternalCache, LayerBlob};

impl<W: BuildBackend> GraphSolver<W> {
    /// Returns the tree of a key from an external cache. Missing layers are fetched and added to the local cache.
    pub(crate) async fn import(self: &Arc<Self>, id: NodeId, key: &str) -> Result<Option<Arc<TreeLink>>, BuildError> {
        let imports = Arc::clone(&self.imports);
        let _one_at_a_time = imports.fetching.lock().await;
        let Some((place, read, keys)) = imports.find_step(key) else { return Ok(None) };
        // Find the longest part that is already in the local cache; another tree may have added it.
        let mut top: Option<Arc<TreeLink>> = None;
        let mut rest = keys.as_slice();
        for at in (0..keys.len()).rev() {
            if let Some((_, tree)) = self.shared.cache.find(&keys[at], &self.lease)? {
                (top, rest) = (Some(tree), &keys[at + 1..]);
                break;
            }
        }
        let below = self.dirs(&LayeredTree { base: self.base(id), top: top.clone() });
        let fetch = rest.iter().map(|key| {
            let step = &read.steps.steps[key];
            let below = below.clone();
            async move {
                let Some(layer) = step.layer else { return Ok(None) };
                self.fetch_layer(id, place, &read.layers[layer], below).await.map(Some)
            }
        });
        let drafts = tokio::select! {
            drafts = try_join_all(fetch) => drafts?,
            () = self.cancel.cancelled() => return Err(BuildError::Canceled),
        };
        for (key, draft) in rest.iter().zip(drafts) {
            let step = &read.steps.steps[key];
            let own = match draft {
                Some(draft) => {
                    let name = draft.name().to_owned();
                    self.lease.add(&name);
                    self.shared.worker.keep(draft).await?;
                    Some(name)
                }
                None => None,
            };
            let record = record(step, own.clone(), top.as_ref().map(|link| link.key.clone()));
            let tree = self.shared.cache.link(key, own, step.created_at, top);
            top = Some(Arc::clone(&tree));
            let (shared, key) = (Arc::clone(&self.shared), key.clone());
            blocking(move || shared.cache.put(&key, record, &tree)).await?;
        }
        Ok(top)
    }

    async fn fetch_layer(
        self: &Arc<Self>,
        id: NodeId,
        place: &ExternalCache,
        (blob, diff_id): &(LayerBlob, String),
        below: Vec<std::path::PathBuf>,
    ) -> Result<W::Draft, BuildError> {
        let (events, step) = (self.events.clone(), self.step(id));
        let report = Arc::new(move |part: String, current, total| {
            let _ = events.send(BuildEvent::Progress { step, part, current, total });
        });
        self.shared.worker.fetch_layer(place.clone(), blob.clone(), diff_id.clone(), below, report).await
    }
}

fn record(step: &ExportedStep, own: Option<String>, parent: Option<String>) -> StepRecord {
    StepRecord {
        own,
        parents: parent.into_iter().collect(),
        kind: if step.kind.is_empty() { "regular".into() } else { step.kind.clone() },
        description: step.description.clone(),
        size: step.size,
        created_at: now(),
        last_used_at: now(),
        uses: 0,
        took: step.took,
        ..StepRecord::default()
    }
}
