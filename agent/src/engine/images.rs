//! Fetches images from other nodes.

use std::{fmt, io, path::PathBuf, sync::Arc, time::Duration};

use hoist_image::{ImagePeer, PullOptions, PullPolicy, Reference};
use hoist_proto::{
    id::NodeId,
    spec::{Mount, Task},
    wire::{FindImageRequest, ManagerAddress},
};
use hoist_toolbox::chain;

use super::EngineMachine;

/// Outlasts an election, or a new registration of this node.
const HOLDERS_TIMEOUT: Duration = Duration::from_secs(10);

/// The connections to other nodes' images.
pub trait ImageNodes: fmt::Debug + Send + Sync {
    /// Returns a socket that serves a node's images in the same way as a registry.
    ///
    /// # Errors
    /// Fails if the socket cannot be created.
    fn socket(&self, node: &NodeId, address: &str) -> io::Result<PathBuf>;
}

/// The implementation for a single node, which has no other nodes to fetch images from.
#[derive(Debug, Clone, Copy)]
pub struct NoImageNodes;

impl ImageNodes for NoImageNodes {
    fn socket(&self, node: &NodeId, _: &str) -> io::Result<PathBuf> {
        Err(io::Error::other(format!("node {node} cannot be reached")))
    }
}

impl EngineMachine {
    /// Fetches the images that a task mounts: those with the project's files from other nodes, the rest from registries.
    pub(super) async fn fetch_mounted_images(&self, task: &Task) -> Result<(), String> {
        let images = self.inner.engine.images();
        for (name, image) in &task.spec.mount_images {
            if images.get(name).await.is_ok() {
                continue;
            }
            let reference: Reference = name.parse().map_err(|error| chain(&error))?;
            let (id, peers) = (image.id.parse().ok(), self.image_peers(task).await);
            let options = PullOptions { policy: PullPolicy::Never, id, peers, ..PullOptions::default() };
            if images.pull(&reference, options, Arc::new(())).await.is_err() {
                return Err("no node that can be reached has the project's mounted files; run hoist up again".into());
            }
        }
        let container = &task.spec.container;
        for name in container.mounts.iter().filter_map(Mount::image).filter(|_| task.project.is_some()) {
            if images.get(name).await.is_err() {
                let reference: Reference = name.parse().map_err(|error| chain(&error))?;
                let options = PullOptions { policy: container.pull, ..PullOptions::default() };
                let pulled = self.inner.engine.pull_for_task(&reference, options, Arc::new(())).await;
                pulled.map_err(|error| format!("cannot fetch the mounted image {name}: {}", chain(&error)))?;
            }
        }
        Ok(())
    }

    /// Returns the nodes that have a task's image, according to the manager.
    pub(super) async fn image_peers(&self, task: &Task) -> Vec<ImagePeer> {
        if self.inner.records.data_path().is_none() {
            return Vec::new();
        }
        let Ok(Some(nodes)) = tokio::time::timeout(HOLDERS_TIMEOUT, self.ask_for_holders(task)).await else {
            tracing::warn!(task = task.name, "no manager has said which nodes have the task's image");
            return Vec::new();
        };

        let mut peers = Vec::new();
        for node in nodes {
            let Ok(id) = node.node_id.parse::<NodeId>() else { continue };
            match self.inner.image_nodes.socket(&id, &node.address) {
                Ok(socket) => peers.push(ImagePeer { name: node.node_id, socket }),
                Err(error) => tracing::warn!(%error, node = node.node_id, "cannot fetch images from the node"),
            }
        }
        peers
    }

    /// Asks in each session until a manager answers, because a gap between two must not look like a missing image.
    async fn ask_for_holders(&self, task: &Task) -> Option<Vec<ManagerAddress>> {
        let mut sessions = self.inner.attachments.watch_session();
        loop {
            let session = sessions.borrow_and_update().clone();
            if let Some((mut client, session_id)) = session {
                match client.find_image(FindImageRequest { session_id, task_id: task.id.to_string() }).await {
                    Ok(answer) => return Some(answer.into_inner().nodes),
                    Err(error) => tracing::debug!("cannot ask which nodes have the image: {}", error.message()),
                }
            }
            sessions.changed().await.ok()?;
        }
    }
}
