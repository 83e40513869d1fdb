//! The engine's public API for builds.

use hoist_build::{BuildEventSender, BuildRequest, BuildResult, CacheEntry, PruneOptions, PruneReport};
use tokio_util::sync::CancellationToken;

use super::Engine;
use crate::Result;
use crate::events::EventActor;

impl Engine {
    /// Builds an image, or whatever the request's outputs specify. Events report the progress. Cancelling kills running
    /// commands, and leaves nothing of the build except the completed steps.
    ///
    /// # Errors
    /// See [`hoist_build::BuildError`].
    #[hoist_toolbox::boxed]
    pub async fn build(
        &self,
        request: BuildRequest,
        events: BuildEventSender,
        cancel: CancellationToken,
    ) -> Result<BuildResult> {
        let result = self.builder.build(request, events, cancel).await?;
        if let Some(image) = &result.image {
            self.inner.publish_image_created(image);
            for name in &result.names {
                let attributes = [("name".to_owned(), name.clone())].into();
                self.inner.events.publish("image", "tag", EventActor { id: image.clone(), attributes });
            }
        }
        Ok(result)
    }

    /// Returns the contents of the build cache.
    ///
    /// # Errors
    /// If the cache's records cannot be read.
    #[hoist_toolbox::boxed]
    pub async fn build_cache(&self) -> Result<Vec<CacheEntry>> {
        Ok(self.builder.cache().await?)
    }

    /// Removes entries from the build cache.
    ///
    /// # Errors
    /// If the cache's records cannot be changed.
    #[hoist_toolbox::boxed]
    pub async fn prune_build_cache(&self, options: PruneOptions) -> Result<PruneReport> {
        let report = self.builder.prune(options).await?;
        let attributes = [("reclaimed".to_owned(), report.reclaimed.to_string())].into();
        self.inner.events.publish("builder", "prune", EventActor { id: String::new(), attributes });
        Ok(report)
    }
}
