//! Asks the dispatcher whether other nodes still send connections to a task that is to stop.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_proto::{
    id::TaskId,
    wire::{WaitForWithdrawalRequest, dispatcher_client::DispatcherClient},
};
use tokio::sync::Notify;
use tonic::Code;

use crate::ManagerConnection;

/// Long enough for an election and for the dispatcher's own wait. After that the task stops in any case.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(8);

/// The connection to the dispatcher, and the id of the session.
type OpenSession = (DispatcherClient<ManagerConnection>, String);

#[derive(Default)]
pub(crate) struct WithdrawalClient {
    session: Mutex<Option<OpenSession>>,
    /// A `watch` channel would wake the tasks in a random order, and the simulation must be repeatable.
    began: Notify,
}

impl WithdrawalClient {
    fn session(&self) -> MutexGuard<'_, Option<OpenSession>> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn session_began(&self, client: DispatcherClient<ManagerConnection>, session: &str) {
        *self.session() = Some((client, session.to_owned()));
        self.began.notify_waiters();
    }

    pub(crate) fn session_ended(&self) {
        *self.session() = None;
    }

    pub(crate) fn has_session(&self) -> bool {
        self.session().is_some()
    }

    /// Returns when no node sends new connections to the task. If the session ends first, asks again in the next one.
    /// `requests` is how long those of the proxies may take after that.
    pub(crate) async fn wait(&self, task: &TaskId, requests: Duration) {
        let withdrawn = async {
            loop {
                let next_session = self.began.notified();
                let session = self.session().clone();
                if let Some((mut client, session_id)) = session {
                    let request = WaitForWithdrawalRequest { session_id, task_id: task.to_string() };
                    match client.wait_for_withdrawal(request).await {
                        // Older managers do not implement this call.
                        Err(error) if error.code() != Code::Unimplemented => {}
                        _ => return,
                    }
                }
                next_session.await;
            }
        };
        if tokio::time::timeout(WITHDRAWAL_TIMEOUT.saturating_add(requests), withdrawn).await.is_err() {
            tracing::warn!(%task, "no manager responded; stopping the task although other nodes may still route traffic to it");
        }
    }
}
