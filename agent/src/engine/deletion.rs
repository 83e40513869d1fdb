//! Asks the leader before a project's volumes are deleted. A node that hangs or is cut off gets the order when its command
//! has long failed.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use hoist_proto::{spec::ClusterVolume, wire::ConfirmDeletionRequest};
use tonic::Code;

use super::EngineMachine;

const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Each has been confirmed, so this many may still end after an interruption.
const MAX_CONCURRENT_DELETIONS: usize = 8;

impl EngineMachine {
    /// Deletes those of the volumes for which a command is waiting.
    pub(super) async fn drop_volumes(&self, volumes: Vec<ClusterVolume>) {
        stream::iter(volumes)
            .for_each_concurrent(MAX_CONCURRENT_DELETIONS, |volume| self.drop_if_ordered(volume))
            .await;
    }

    async fn drop_if_ordered(&self, volume: ClusterVolume) {
        if self.is_deletion_ordered(volume.id.as_str(), volume.removing).await {
            self.inner.resources.drop_volume(volume, &self.inner.node).await;
        } else if volume.removing && volume.nodes.contains(&self.inner.node) {
            let why = "no manager has confirmed its deletion";
            tracing::info!(volume = volume.spec.name, why, "keeping a volume");
            let resource = format!("Volume {}", volume.spec.name);
            self.inner.progress.publish_resource_state(&resource, "Kept", Some(why.to_owned()));
        }
    }

    /// Returns whether a command is waiting for the deletion of a named volume, or of a service's anonymous ones.
    /// `is_marked` is what the assignments said, which decides under a leader that is too old for the question.
    pub(super) async fn is_deletion_ordered(&self, record_id: &str, is_marked: bool) -> bool {
        let Ok((mut client, session_id)) = self.inner.attachments.session() else { return false };
        let request = ConfirmDeletionRequest { session_id, record_id: record_id.to_owned() };

        match tokio::time::timeout(CONFIRMATION_TIMEOUT, client.confirm_deletion(request)).await {
            Ok(Ok(answer)) => answer.into_inner().is_ordered,
            Ok(Err(error)) if error.code() == Code::Unimplemented => is_marked,
            Ok(Err(_)) | Err(_) => false,
        }
    }
}
