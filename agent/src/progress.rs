//! Publishes the progress of pulls, networks and volumes, for users to follow.

use hoist_proto::{id::TaskId, spec::ProjectEvent};
use tokio::sync::broadcast;

/// The number of events to keep; a slow session misses the oldest.
const PROGRESS_CHANNEL_CAPACITY: usize = 1024;

/// A publisher of events for all subscribers. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct ProgressPublisher {
    sender: broadcast::Sender<(Option<TaskId>, ProjectEvent)>,
}

impl Default for ProgressPublisher {
    fn default() -> Self {
        Self { sender: broadcast::channel(PROGRESS_CHANNEL_CAPACITY).0 }
    }
}

impl ProgressPublisher {
    pub(crate) fn listen(&self) -> broadcast::Receiver<(Option<TaskId>, ProjectEvent)> {
        self.sender.subscribe()
    }

    pub(crate) fn publish(&self, task: Option<TaskId>, event: ProjectEvent) {
        // There may be no subscribers.
        let _ = self.sender.send((task, event));
    }

    pub(crate) fn publish_resource_state(&self, resource: &str, state: &str, error: Option<String>) {
        let event = ProjectEvent::Resource { resource: resource.to_owned(), state: state.to_owned(), error };
        self.publish(None, event);
    }
}
