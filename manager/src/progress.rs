//! Progress that agents report for users to watch: pulls, networks and volumes. None of it is stored.

use hoist_proto::{id::TaskId, spec::ProjectEvent};
use tokio::sync::broadcast;

/// How many events are kept for a slow watcher; it misses older ones.
const PROGRESS_CHANNEL_CAPACITY: usize = 1024;

/// A progress event from an agent.
#[derive(Debug, Clone)]
pub struct ProgressEvent {
    /// The task that it is done for, if any.
    pub task: Option<TaskId>,
    /// [`ProjectEvent::ImagePullArgs`] or [`ProjectEvent::Resource`].
    pub event: ProjectEvent,
}

/// Distributes progress to those who watch. Clones share the same channel.
#[derive(Debug, Clone)]
pub struct ProgressBroadcaster {
    sender: broadcast::Sender<ProgressEvent>,
}

impl Default for ProgressBroadcaster {
    fn default() -> Self {
        Self { sender: broadcast::channel(PROGRESS_CHANNEL_CAPACITY).0 }
    }
}

impl ProgressBroadcaster {
    pub fn publish(&self, event: ProgressEvent) {
        // Usually nobody is listening.
        let _ = self.sender.send(event);
    }

    pub fn subscribe(&self) -> broadcast::Receiver<ProgressEvent> {
        self.sender.subscribe()
    }
}
