//! Asks the dispatcher whether other nodes still send connections to a task that is to stop.

use std::time::Duration;

use hoist_proto::{
    id::TaskId,
    wire::{WaitForWithdrawalRequest, dispatcher_client::DispatcherClient},
};
use tokio::sync::watch;
use tonic::Code;

use crate::ManagerConnection;

/// Long enough for an election and for the dispatcher's own wait. After that the task stops in any case.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(8);

/// The connection to the dispatcher and the id of the session, while there is one.
#[derive(Default)]
pub(crate) struct WithdrawalClient(watch::Sender<Option<(DispatcherClient<ManagerConnection>, String)>>);

impl WithdrawalClient {
    pub(crate) fn session_began(&self, client: DispatcherClient<ManagerConnection>, session: &str) {
        self.0.send_replace(Some((client, session.to_owned())));
    }

    pub(crate) fn session_ended(&self) {
        self.0.send_replace(None);
    }

    pub(crate) fn has_session(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Returns when no node sends new connections to the task. If the session ends first, asks again in the next one.
    /// `requests` is how long those of the proxies may take after that.
    pub(crate) async fn wait(&self, task: &TaskId, requests: Duration) {
        let mut sessions = self.0.subscribe();
        let withdrawn = async {
            loop {
                let session = sessions.borrow_and_update().clone();
                if let Some((mut client, session_id)) = session {
                    let request = WaitForWithdrawalRequest { session_id, task_id: task.to_string() };
                    match client.wait_for_withdrawal(request).await {
                        // Older managers do not implement this call.
                        Err(error) if error.code() != Code::Unimplemented => {}
                        _ => return,
                    }
                }
                if sessions.changed().await.is_err() {
                    return;
                }
            }
        };
        if tokio::time::timeout(WITHDRAWAL_TIMEOUT.saturating_add(requests), withdrawn).await.is_err() {
            tracing::warn!(%task, "no manager responded; stopping the task although other nodes may still route traffic to it");
        }
    }
}
