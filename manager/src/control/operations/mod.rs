//! Requests that modify a project: each writes in one transaction and then watches the result.

mod down;
mod down_volumes;
mod file_dependencies;
mod halt;
mod ignored;
mod lifecycle;
mod one_machine;
mod outdated_names;
mod outdated_volumes;
mod prepare;
mod resources;
mod rollback;
mod stored_files;
mod up;

use hoist_proto::spec::ProjectEvent;
use tokio::sync::mpsc;
use tracing::Instrument;

pub(super) use self::{halt::RunningStarts, lifecycle::resume};
use super::{ControlApi, ControlError, EventStream, watch::OperationFailure, watch::ProgressWatcher};

/// How many lines may wait for a slow client before the request has to wait as well.
const EVENT_BUFFER_CAPACITY: usize = 256;

impl From<ControlError> for OperationFailure {
    fn from(error: ControlError) -> Self {
        Self(hoist_toolbox::chain(&error))
    }
}

impl ControlApi {
    /// Runs a request independently of the client that sent it, and returns its progress.
    fn request<F, W>(&self, work: W) -> EventStream
    where
        W: FnOnce(ControlApi, mpsc::Sender<ProjectEvent>) -> F,
        F: Future<Output = Result<(), OperationFailure>> + Send + 'static,
    {
        let (sender, receiver) = mpsc::channel(EVENT_BUFFER_CAPACITY);
        let work = work(self.clone(), sender.clone());
        let running = async move {
            let last = match work.await {
                Ok(()) => ProjectEvent::Done,
                Err(OperationFailure(message)) => ProjectEvent::Error { message, exit_code: 1 },
            };
            let _ = sender.send(last).await;
        };
        self.inner.requests.spawn(running.in_current_span());
        EventStream::new(receiver)
    }

    fn watcher(&self, events: &mpsc::Sender<ProjectEvent>) -> ProgressWatcher {
        ProgressWatcher::new(
            &self.inner.store,
            self.inner.progress.subscribe(),
            events.clone(),
            self.inner.cancel.clone(),
        )
    }
}
