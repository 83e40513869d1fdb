//! Asks the leader before a project's volumes are deleted. A node that hangs or is cut off gets the order when its command
//! has long failed.

use std::time::Duration;

use hoist_proto::wire::ConfirmDeletionRequest;
use tonic::Code;

use super::EngineMachine;

const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

impl EngineMachine {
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
