//! Answers a node's questions about the images of its tasks.

use std::sync::Arc;

use hoist_proto::{
    id::NodeId,
    spec::{AccessRules, Mount, RelayError, RelayImage, ResourcesInUse, Task},
    wire::{FindImageRequest, FindImageResponse, ManagerAddress, PulledImage, RelayImageRequest, RelayImageResponse},
};
use hoist_store::Tables;
use hoist_toolbox::json;
use tonic::Status;

use super::{Dispatcher, holders};
use crate::{
    image_copies::{ImageCatalog, SharedCatalog, needs, relay},
    images::ImageSource,
    placement::inventory,
    tasks::node_name,
};

/// What the dispatcher shares with the control plane's API.
pub(crate) struct ClusterImages {
    pub(crate) catalog: SharedCatalog,
    pub(crate) source: Arc<dyn ImageSource>,
}

impl std::fmt::Debug for ClusterImages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterImages").finish_non_exhaustive()
    }
}

impl Dispatcher {
    pub(super) fn note_images(&self, node: &NodeId, report: &[u8]) {
        // Older agents send nothing.
        let Ok(images) = json::from_slice(report) else { return };
        self.inner.store.view(|tables| {
            let mut catalog = self.inner.images.catalog.lock();
            catalog.report(node, images);
            catalog.retain(|node| tables.nodes().get(node).is_some());
        });
    }

    pub(super) fn in_use(&self) -> ResourcesInUse {
        self.inner.store.view(|tables| {
            let mut in_use = inventory::in_use(tables);
            // Copies have no names, so they are only found by id.
            if tables.automation().is_some_and(|automation| !automation.kept_images.is_empty()) {
                in_use.images.extend(needs::cluster_only(tables, &self.inner.images.catalog.lock()).into_keys());
            }
            in_use
        })
    }

    pub(super) fn locate_image(
        &self,
        tables: &Tables,
        reader: &NodeId,
        request: &FindImageRequest,
    ) -> FindImageResponse {
        let Some((task, name)) = own_image(tables, reader, &request.task_id, &request.mounted) else {
            return FindImageResponse::default();
        };
        let likely = holders::nodes_with_image(tables, &self.blobs(), &task.id, reader);
        let catalog = self.inner.images.catalog.lock();
        let sources = |id: &str| -> Vec<ManagerAddress> {
            let others = catalog.sources(tables, id).into_iter().filter(|(node, _)| node != reader);
            others.filter_map(|(node, _)| holders::address(tables, &node)).collect()
        };

        let mut found = FindImageResponse { nodes: likely, ..FindImageResponse::default() };
        let own_registry = tables.access_rules().and_then(AccessRules::registry_domain);
        found.is_pushed = own_registry.is_some_and(|domain| name.split('/').next() == Some(domain));
        let id = match request.mounted.is_empty() {
            true => release_id(tables, &catalog, task),
            false => needs::mounted_id(tables, &catalog, &task.spec, name),
        };
        if let Some(id) = id {
            let further: Vec<_> = sources(id).into_iter().filter(|node| !found.nodes.contains(node)).collect();
            found.nodes.extend(further);
            found.release_id = id.to_owned();
            found.is_cluster_only = catalog.is_cluster_only(tables, id, name);

            let others = catalog.holders(tables, id).into_iter().filter(|node| node != reader);
            found.holder_names = others.map(|node| node_name(tables, &node)).collect();
        }
        found.nodes.sort_by_key(|node| {
            node.node_id.parse().ok().and_then(|id| tables.nodes().get(&id).map(|node| node.status.late))
        });

        for held in catalog.pulled_as(tables, name) {
            found.pulled.push(PulledImage {
                id: held.id.clone(),
                platform: held.platform.clone(),
                nodes: sources(&held.id),
            });
        }
        found.pulled.retain(|pulled| !pulled.nodes.is_empty());
        found
    }

    /// The name and the credentials come from the store, so a node cannot make a manager fetch anything else.
    pub(super) async fn relay(
        &self,
        reader: &NodeId,
        request: RelayImageRequest,
    ) -> Result<RelayImageResponse, Status> {
        let store = &self.inner.store;
        let wanted = store.view(|tables| {
            let (task, name) = own_image(tables, reader, &request.task_id, &request.mounted)?;
            Some(RelayImage {
                image: name.to_owned(),
                platform: Some(request.platform.clone()),
                auth: task.spec.registry_auth.clone().filter(|_| request.mounted.is_empty()),
                has_fallback: request.has_fallback,
            })
        });
        let wanted = wanted.ok_or_else(|| Status::permission_denied("the node has no task with this image"))?;

        match relay::through_managers(store, &*self.inner.images.source, reader, &wanted).await {
            Ok(image) => Ok(RelayImageResponse {
                node: store.view(|tables| holders::address(tables, &image.node)),
                id: image.id,
            }),
            Err(RelayError::Refused(why)) => Err(Status::permission_denied(why)),
            Err(RelayError::Unavailable(why)) => Err(Status::aborted(why)),
        }
    }
}

/// Returns a task and the name of one of its images, if the task is on this node.
fn own_image<'a>(tables: &'a Tables, node: &NodeId, task: &str, mounted: &str) -> Option<(&'a Task, &'a str)> {
    let task = tables.tasks().get(&task.parse().ok()?).filter(|task| task.node.as_ref() == Some(node))?;
    let container = &task.spec.container;
    let name = match mounted {
        "" => &container.image,
        _ => container.mounts.iter().filter_map(Mount::image).find(|name| *name == mounted)?,
    };
    Some((task, name))
}

/// Returns the id in a task's definition, or else that of the image which its release has last run on the same architecture.
fn release_id<'a>(tables: &'a Tables, catalog: &ImageCatalog, task: &'a Task) -> Option<&'a str> {
    let container = &task.spec.container;
    // With a platform, the id of a pulled image may be that of another one.
    if let Some(image) = &task.spec.image
        && (container.platform.is_none() || catalog.is_cluster_only(tables, &image.id, &container.image))
    {
        return Some(&image.id);
    }

    let architecture = |task: &Task| Some(&tables.nodes().get(task.node.as_ref()?)?.description.architecture);
    let is_alike = |other: &&Arc<Task>| {
        other.spec_hash == task.spec_hash && architecture(other).is_none_or(|other| Some(other) == architecture(task))
    };
    let ran = tables.tasks_of(&task.service).filter(is_alike).filter(|other| other.status.image_id.is_some());
    Some(ran.max_by_key(|other| other.meta.created)?.status.image_id.as_ref()?.as_str())
}
