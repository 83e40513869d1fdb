//! What raft reports about itself.

/// The leadership status, as one manager knows it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RaftLeaderStatus {
    /// This manager's raft id.
    pub id: u64,
    /// The leader's raft id; 0 while there is none.
    pub leader: u64,
    pub term: u64,
    /// Whether this manager leads and has applied everything that was committed before.
    pub leads: bool,
    /// Where this manager's log ends. A change of this alone notifies nobody.
    pub end: LogEnd,
}

impl RaftLeaderStatus {
    /// Whether both report the same leadership status.
    pub(crate) fn same_leadership(&self, other: &Self) -> bool {
        Self { end: other.end, ..*self } == *other
    }
}

/// The end of a log. Of two managers' logs, the one with the greater end contains everything in the other that may have
/// been acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    pub term: u64,
    pub index: u64,
}

/// A manager as raft sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftMemberStatus {
    pub id: u64,
    /// Whether it has a vote; one without a vote is still receiving the log.
    pub voter: bool,
    /// Whether it has responded recently, or a newly elected leader assumes that it is reachable. Only the leader
    /// knows.
    pub active: bool,
    /// Whether this leader itself has recently received a message from it.
    pub heard: bool,
    /// How many committed entries it lacks. Only the leader knows.
    pub behind: u64,
}
