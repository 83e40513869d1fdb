//! Progress events that agents report for display: pulls, networks and volumes. They are not stored.

use hoist_proto::{
    id::{NodeId, TaskId},
    spec::ProjectEvent,
};
use tokio::sync::broadcast;

/// How many events are kept for a slow watcher; it misses older ones.
const PROGRESS_CHANNEL_CAPACITY: usize = 1024;

/// A progress event from an agent.
#[derive(Debug, Clone)]
pub struct ProgressEvent {
    pub node: NodeId,
    /// The task that the event relates to, if any.
    pub task: Option<TaskId>,
    /// [`ProjectEvent::Pull`] or [`ProjectEvent::Resource`].
    pub event: ProjectEvent,
}

/// Distributes progress events to subscribers. Clones share the same channel.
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
