//! How messages reach other managers.

use raft::eraftpb::Message;

/// Carries raft's messages. It may lose them, but it must not block, because the raft thread calls it.
pub trait RaftTransport: Send + 'static {
    /// Sends each message to the manager in its `to` field.
    fn send(&mut self, messages: Vec<Message>);
}

/// The transport of a manager without peers.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeersTransport;

impl RaftTransport for NoPeersTransport {
    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            tracing::warn!(to = message.to, "dropping a raft message: no transport to peers");
        }
    }
}
