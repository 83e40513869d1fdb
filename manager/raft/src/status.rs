//! The status of the raft node and of the cluster's members.

/// The leadership status, as one manager knows it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RaftLeaderStatus {
    /// This manager's raft id.
    pub id: u64,
    /// The leader's raft id; 0 while there is none.
    pub leader: u64,
    pub term: u64,
    /// Whether this manager is the leader and has applied all previously committed entries.
    pub leads: bool,
    /// The end of this manager's log. A change of this field alone does not notify watchers.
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
    /// Whether the manager is a voter; a non-voter is still receiving the log.
    pub voter: bool,
    /// Whether the manager has responded recently, or a newly elected leader assumes that it is reachable. Known only
    /// on the leader.
    pub active: bool,
    /// Whether the current leader has itself recently received a message from the manager.
    pub heard: bool,
    /// How many committed entries the manager is missing. Known only on the leader.
    pub behind: u64,
}
