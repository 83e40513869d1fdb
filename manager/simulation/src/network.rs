//! The connections between machines: slow, cut in one or both directions, and losing or duplicating messages.

use std::{cell::RefCell, collections::BTreeSet, rc::Rc, time::Duration};

use crate::randomness::SeededRng;

/// Identifies the machine of a manager, an agent or a client.
pub(crate) type HostIndex = usize;

/// All connections. Clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct SimulatedNetwork {
    lines: Rc<RefCell<LinkConditions>>,
    chance: SeededRng,
}

#[derive(Debug, Default)]
struct LinkConditions {
    /// The cut links: messages from the first host do not reach the second.
    cut: BTreeSet<(HostIndex, HostIndex)>,
    slow: Duration,
    lost_permille: u32,
    doubled_permille: u32,
}

impl SimulatedNetwork {
    pub(crate) fn new(chance: SeededRng) -> Self {
        Self { lines: Rc::default(), chance }
    }

    pub(crate) fn cut(&self, from: HostIndex, to: HostIndex) {
        self.lines.borrow_mut().cut.insert((from, to));
    }

    /// Sets how often raft's messages are lost and duplicated, and how much longer all messages take.
    pub(crate) fn degrade(&self, lost_permille: u32, doubled_permille: u32, slow: Duration) {
        let mut lines = self.lines.borrow_mut();
        (lines.lost_permille, lines.doubled_permille, lines.slow) = (lost_permille, doubled_permille, slow);
    }

    pub(crate) fn heal(&self) {
        *self.lines.borrow_mut() = LinkConditions::default();
    }

    pub(crate) fn reaches(&self, from: HostIndex, to: HostIndex) -> bool {
        !self.lines.borrow().cut.contains(&(from, to))
    }

    /// Returns how many copies of a message arrive.
    pub(crate) fn copies(&self) -> usize {
        let (lost, doubled) = {
            let lines = self.lines.borrow();
            (lines.lost_permille, lines.doubled_permille)
        };
        match (self.chance.with_permille(lost), self.chance.with_permille(doubled)) {
            (true, _) => 0,
            (false, true) => 2,
            (false, false) => 1,
        }
    }

    /// Waits for the latency between the two machines; returns false if the message is lost.
    pub(crate) async fn travel(&self, from: HostIndex, to: HostIndex) -> bool {
        if !self.reaches(from, to) {
            return false;
        }
        let slow = self.lines.borrow().slow;
        tokio::time::sleep(self.chance.between(Duration::from_micros(100), Duration::from_millis(3) + slow)).await;
        self.reaches(from, to)
    }
}
