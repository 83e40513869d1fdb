//! Answers where the cluster's images are.

use hoist_proto::{
    id::NodeId,
    spec::{NodeState, RelayError, RelayImage, TaskImage},
};

use super::{ControlApi, ControlError, plan};
use crate::image_copies::{needs, relay};

/// The image that services or jobs mean by a name.
#[derive(Debug, Clone)]
pub struct ImageInUse {
    pub id: String,
    pub is_cluster_only: bool,
    /// The node that has provided it, if that is down or gone.
    pub lost_origin: Option<NodeId>,
    /// The nodes from which it can be read, with their addresses.
    pub sources: Vec<(NodeId, String)>,
}

impl ControlApi {
    /// Returns the image that a name has in the service that was changed last, or else in a job, if a ready node has it.
    pub fn image_in_use(&self, name: &str) -> Option<ImageInUse> {
        self.inner.store.view(|tables| {
            let users = needs::services(tables).filter(|service| service.spec.task.container.image == name);
            let last = users.max_by_key(|service| service.meta.version);
            let of_service = last.and_then(|service| plan::exact_image(tables, service));
            let of_job = || {
                // This spares each submission with a pulled image a search through the queue.
                tables.automation()?.kept_images.values().find(|kept| kept.names.contains(name))?;
                needs::jobs(tables).filter(|job| job.container.image == name).find_map(|job| job.image.clone())
            };
            let image = of_service.or_else(of_job)?;

            let catalog = self.inner.catalog.lock();
            let is_lost = tables.nodes().get(&image.node).is_none_or(|node| node.status.state != NodeState::Ready);
            let found = ImageInUse {
                id: image.id.clone(),
                is_cluster_only: catalog.is_cluster_only(tables, &image.id, name),
                lost_origin: is_lost.then(|| image.node.clone()),
                sources: catalog.sources(tables, &image.id),
            };
            (!found.sources.is_empty()).then_some(found)
        })
    }

    /// Returns some nodes from which an image can be read, with their addresses.
    pub fn image_sources(&self, id: &str) -> Vec<(NodeId, String)> {
        self.inner.store.view(|tables| self.inner.catalog.lock().sources(tables, id))
    }

    pub(super) fn is_cluster_only(&self, image: &TaskImage, name: &str) -> bool {
        self.inner.store.view(|tables| self.inner.catalog.lock().is_cluster_only(tables, &image.id, name))
    }

    /// Returns the needed images that neither a registry nor another node has, each as its name and short id.
    ///
    /// # Errors
    /// Fails if there is no such node.
    pub fn images_only_on(&self, node: &str) -> Result<Vec<String>, ControlError> {
        let node = self.node(node)?;
        Ok(self.inner.store.view(|tables| {
            let catalog = self.inner.catalog.lock();
            let mut images = needs::cluster_only(tables, &catalog);
            images.retain(|id, _| catalog.holders(tables, id).iter().eq([&node.id]));

            let named =
                images.iter().filter_map(|(id, names)| Some((names.first()?, id.trim_start_matches("sha256:"))));
            named.map(|(name, digits)| format!("{name} ({digits:.12})")).collect()
        }))
    }

    /// Makes a manager pull an image for a node that cannot reach its registry.
    ///
    /// # Errors
    /// Fails if no manager can.
    #[hoist_toolbox::boxed]
    pub async fn relay_image(&self, reader: &NodeId, request: &RelayImage) -> Result<TaskImage, RelayError> {
        relay::through_managers(&self.inner.store, &*self.inner.images, reader, request).await
    }
}
