//! Asks the leader which nodes have an image, or to have a manager fetch it.

use std::{fmt, io, path::PathBuf, time::Duration};

use hoist_image::ImagePeer;
use hoist_proto::{
    id::NodeId,
    spec::RelayError,
    wire::{FindImageRequest, FindImageResponse, ManagerAddress, RelayImageRequest, RelayImageResponse},
};
use tonic::Code;

use super::{EngineMachine, cluster_data::ask};

const ASK_AGAIN_DELAY: Duration = Duration::from_secs(1);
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
    /// Returns what the leader knows about a task's image. With `needs_answer`, waits as long as there is no leader.
    pub(super) async fn find_image(&self, request: FindImageRequest, needs_answer: bool) -> FindImageResponse {
        if self.inner.records.data_path().is_none() {
            return FindImageResponse::default();
        }

        let limit = if needs_answer { Duration::MAX } else { HOLDERS_TIMEOUT };
        tokio::time::timeout(limit, self.ask_for_holders(&request)).await.unwrap_or_else(|_| {
            tracing::warn!(task = request.task_id, "no manager has said which nodes have the task's image");
            FindImageResponse::default()
        })
    }

    /// Asks until a manager answers, because a gap between two sessions must not look like a missing image.
    async fn ask_for_holders(&self, request: &FindImageRequest) -> FindImageResponse {
        let mut sessions = self.inner.attachments.watch_session();
        loop {
            let session = sessions.borrow_and_update().clone();
            if let Some((mut client, session_id)) = session {
                match ask(client.find_image(FindImageRequest { session_id, ..request.clone() })).await {
                    Ok(answer) => return answer,
                    Err(error) => tracing::debug!(error, "cannot ask which nodes have the image"),
                }
            }
            let _ = tokio::time::timeout(ASK_AGAIN_DELAY, sessions.changed()).await;
        }
    }

    /// Makes a manager fetch a task's image. Asks again if the leader changes meanwhile.
    pub(super) async fn relay_image(&self, request: RelayImageRequest) -> Result<RelayImageResponse, RelayError> {
        let mut sessions = self.inner.attachments.watch_session();
        loop {
            let session = sessions.borrow_and_update().clone();
            if let Some((mut client, session_id)) = session {
                let answer = tokio::select! {
                    answer = client.relay_image(RelayImageRequest { session_id, ..request.clone() }) => answer,
                    Ok(()) = sessions.changed() => continue,
                };
                match answer.map_err(|status| (status.code(), status.message().to_owned())) {
                    Ok(answer) => return Ok(answer.into_inner()),
                    Err((Code::PermissionDenied, why)) => return Err(RelayError::Refused(why)),
                    Err((Code::Aborted, why)) => return Err(RelayError::Unavailable(why)),
                    Err((Code::Unimplemented, _)) => {
                        return Err(RelayError::Unavailable("the leader runs an older version of Hoist".into()));
                    }
                    Err((_, error)) => tracing::debug!(error, "cannot ask a manager to fetch the image"),
                }
            }

            if tokio::time::timeout(HOLDERS_TIMEOUT, sessions.changed()).await.is_err() {
                return Err(RelayError::Unavailable("no manager of the cluster responds".into()));
            }
        }
    }

    pub(super) fn image_peers(&self, nodes: &[ManagerAddress]) -> Vec<ImagePeer> {
        let mut peers = Vec::new();
        for node in nodes {
            let Ok(id) = node.node_id.parse::<NodeId>() else { continue };
            match self.inner.image_nodes.socket(&id, &node.address) {
                Ok(socket) => peers.push(ImagePeer { name: node.node_id.clone(), socket }),
                Err(error) => tracing::warn!(%error, node = node.node_id, "cannot fetch images from the node"),
            }
        }
        peers
    }
}
