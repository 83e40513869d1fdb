//! The messages that wait for a collector. One that is merely slower than the container holds it back, so that no line
//! is lost. One that hangs or is away does not: messages are then kept up to a limit, and further ones are dropped.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The backlog at which the container waits for a working collector.
const WORKING_BACKLOG_BYTES: usize = 256 << 10;
const MAX_BACKLOG_BYTES: usize = 16 << 20;

/// An encoded line.
pub(super) struct Message {
    /// Each of these is sent with one write.
    pub(super) packets: Vec<Vec<u8>>,
    /// The id that the collector must acknowledge.
    pub(super) ack: Option<String>,
}

impl Message {
    fn bytes(&self) -> usize {
        self.packets.iter().map(Vec::len).sum()
    }
}

/// A queue between one thread that adds messages and one that delivers them.
pub(super) struct Outbox {
    backlog: Mutex<Backlog>,
    changed: Condvar,
    max_messages: usize,
    /// How long the collector may accept nothing before it counts as stalled; `None` is forever.
    stall_timeout: Option<Duration>,
}

#[derive(Default)]
struct Backlog {
    messages: VecDeque<Message>,
    bytes: usize,
    /// Set until the collector has caught up.
    stalled: bool,
    closed: bool,
}

impl Outbox {
    pub(super) fn new(max_messages: usize, stall_timeout: Option<Duration>) -> Self {
        Self { backlog: Mutex::default(), changed: Condvar::new(), max_messages, stall_timeout }
    }

    pub(super) fn push(&self, message: Message) {
        let mut backlog = self.wait_for_room();
        if self.has_room(&backlog, MAX_BACKLOG_BYTES) {
            backlog.bytes += message.bytes();
            backlog.messages.push_back(message);
            self.changed.notify_one();
        }
    }

    /// Waits for the next message; returns `None` once the outbox is closed and empty.
    pub(super) fn pop(&self) -> Option<Message> {
        let is_idle = |backlog: &mut Backlog| backlog.messages.is_empty() && !backlog.closed;
        let mut backlog = self.changed.wait_while(self.lock(), is_idle).unwrap_or_else(PoisonError::into_inner);

        let message = backlog.messages.pop_front()?;
        backlog.bytes -= message.bytes();
        if backlog.messages.is_empty() {
            backlog.stalled = false;
        }
        self.changed.notify_one();
        Some(message)
    }

    pub(super) fn close(&self) {
        self.lock().closed = true;
        self.changed.notify_one();
    }

    fn wait_for_room(&self) -> MutexGuard<'_, Backlog> {
        let must_wait = |backlog: &mut Backlog| !backlog.stalled && !self.has_room(backlog, WORKING_BACKLOG_BYTES);
        let Some(timeout) = self.stall_timeout else {
            return self.changed.wait_while(self.lock(), must_wait).unwrap_or_else(PoisonError::into_inner);
        };

        let waited = self.changed.wait_timeout_while(self.lock(), timeout, must_wait);
        let (mut backlog, outcome) = waited.unwrap_or_else(PoisonError::into_inner);
        backlog.stalled |= outcome.timed_out();
        backlog
    }

    fn has_room(&self, backlog: &Backlog, max_bytes: usize) -> bool {
        backlog.bytes < max_bytes && backlog.messages.len() < self.max_messages
    }

    fn lock(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(outbox: &Outbox) {
        (0..9).for_each(|number| outbox.push(Message { packets: vec![vec![number]], ack: None }));
        outbox.close();
    }

    fn drain(outbox: &Outbox) -> Vec<u8> {
        std::iter::from_fn(|| outbox.pop()).map(|message| message.packets[0][0]).collect()
    }

    #[test]
    fn stalled_collector_gets_the_oldest_messages() {
        let outbox = Outbox::new(2, Some(Duration::ZERO));
        fill(&outbox);
        assert_eq!(drain(&outbox), [0, 1]);
    }

    #[test]
    fn blocking_outbox_loses_nothing() {
        let outbox = Outbox::new(2, None);
        std::thread::scope(|scope| {
            scope.spawn(|| fill(&outbox));
            assert_eq!(drain(&outbox).len(), 9);
        });
    }
}
