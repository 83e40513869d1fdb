//! Looks up steps in external caches.

use futures_util::future::join_all;
use hoist_oci::Platform;

use super::document::{self, ExportedSteps, ParsedCache};
use crate::{BuildBackend, BuildEvent, BuildEventSender, ExternalCache, LayerBlob, StepId, StepInfo};

/// The external caches of one build.
#[derive(Default)]
pub(crate) struct ImportedCaches {
    found: Vec<(ExternalCache, ParsedCache)>,
    /// Held while a tree is fetched: trees share layers, so only one is fetched at a time.
    pub fetching: tokio::sync::Mutex<()>,
}

impl ImportedCaches {
    /// Reads the caches' documents. If one cannot be read, the build warns and continues without it.
    pub(crate) async fn read<W: BuildBackend>(
        worker: &W,
        sources: Vec<(String, ExternalCache)>,
        platform: &Platform,
        events: &BuildEventSender,
        next: &(dyn Fn() -> StepId + Sync),
    ) -> Self {
        let reading = sources.into_iter().map(|(name, place)| {
            let step = next();
            async move {
                let tell = |event| drop(events.send(event));
                let shown = format!("importing cache from {name}");
                let info = StepInfo { id: step, name: shown, stage: None, span: None, inputs: Vec::new() };
                tell(BuildEvent::Planned(info));
                tell(BuildEvent::Started { step });
                let found = match worker.read_cache(place.clone(), platform.clone()).await {
                    Ok(Some(found)) => document::read(found),
                    Ok(None) => Err("it does not exist yet".to_owned()),
                    Err(error) => Err(error.message()),
                };
                tell(BuildEvent::Done { step });
                match found {
                    Ok(read) => Some((place, read)),
                    Err(why) => {
                        let message = format!("the cache {name} is not used: {why}");
                        tell(BuildEvent::Warning { message, span: None });
                        None
                    }
                }
            }
        });
        Self { found: join_all(reading).await.into_iter().flatten().collect(), ..Self::default() }
    }

    /// Returns the content key for a definition key.
    pub(crate) fn alias(&self, definition: &str) -> Option<String> {
        self.found.iter().find_map(|(_, read)| read.steps.aliases.get(definition).cloned())
    }

    /// Returns a cache that contains a step and all those below it.
    pub(crate) fn find_step(&self, key: &str) -> Option<(&ExternalCache, &ParsedCache, Vec<String>)> {
        self.found.iter().find_map(|(place, read)| Some((place, read, read.steps.chain(key)?)))
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.found.iter().any(|(_, read)| read.steps.steps.contains_key(key))
    }

    /// Returns the steps of the cache at a location, if that cache was imported. When the cache is exported there
    /// again, their layers need not be uploaded.
    pub(crate) fn steps_at_location(&self, place: &ExternalCache) -> Option<(&ExportedSteps, &[(LayerBlob, String)])> {
        let same = |other: &ExternalCache| match (other, place) {
            (ExternalCache::Registry { reference: one, .. }, ExternalCache::Registry { reference: other, .. }) => {
                one == other
            }
            _ => false,
        };
        self.found.iter().find(|(other, _)| same(other)).map(|(_, read)| (&read.steps, read.layers.as_slice()))
    }
}
