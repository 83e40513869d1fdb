//! Computes the digests of layers' archives.

use std::sync::Arc;

use super::{GraphSolver, blocking};
use crate::graph::NodeId;
use crate::{BuildBackend, BuildError, BuildOutput, LayerDigest};

impl<W: BuildBackend> GraphSolver<W> {
    /// Returns the digests and sizes of a layer's archive, which are computed only once per layer.
    pub(crate) async fn describe(self: &Arc<Self>, layer: String) -> Result<LayerDigest, BuildError> {
        if let Some(known) = self.shared.cache.layer(&layer)? {
            return Ok(known);
        }
        let digest = self.shared.worker.describe(&layer).await?;
        let (shared, name, known) = (Arc::clone(&self.shared), layer, digest.clone());
        blocking(move || shared.cache.put_layer(&name, &known)).await?;
        Ok(digest)
    }

    /// Describes a step's new layer while the next steps run, if the layer will be part of an image.
    pub(super) fn describe_ahead(self: &Arc<Self>, id: NodeId, layer: String) {
        let outputs = &self.request.outputs;
        let is_image = |output: &BuildOutput| {
            matches!(output, BuildOutput::Image(_) | BuildOutput::Docker(..) | BuildOutput::Oci(..))
        };
        let exports_image = outputs.is_empty() || outputs.iter().any(is_image);

        let mut exported = std::iter::successors(self.graph.target.tree, |id| self.node(*id).parent);
        if !exports_image || !exported.any(|step| step == id) {
            return;
        }

        let this = Arc::clone(self);
        self.tasks.spawn(async move {
            // After a failure, the export tries again and reports it.
            let _ = this.cancel.run_until_cancelled(this.describe(layer)).await;
        });
    }
}
