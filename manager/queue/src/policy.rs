//! The queue's rules, which administrators define.

use crate::{Account, Millis, Quota};

/// The rules for the whole queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueuePolicy {
    /// A job's priority increases by one each time it has waited this long; 0 means never.
    pub aging: Millis,
    /// The maximum increase of the priority through waiting.
    pub aging_steps: i32,
    /// Whether jobs may start before a waiting one if they do not delay it.
    pub backfill: bool,
    /// Whether accounts with the least usage come first; otherwise jobs are sorted by age.
    pub fair: bool,
    /// Whether the expected starts of all waiting jobs are predicted.
    pub forecast: bool,
}

impl Default for QueuePolicy {
    fn default() -> Self {
        Self { aging: 24 * 3_600_000, aging_steps: 10, backfill: true, fair: true, forecast: true }
    }
}

/// A group of nodes with separate rules.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Partition {
    pub name: String,
    pub preemption: Preemption,
    /// A job is not preempted before it has run this long.
    pub min_run: Millis,
    /// Takes precedence over the priorities of jobs.
    pub priority: i32,
    /// The limits for all jobs together, and for those of each user.
    pub quota: Quota,
    pub user_quota: Quota,
}

/// Whether a running job can be stopped for one with a higher priority.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Preemption {
    #[default]
    Never,
    /// A preempted job is stopped and requeued.
    Requeue,
}

/// Nodes that are reserved for some accounts for a limited time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeBooking {
    pub name: String,
    /// The nodes' indices in [`crate::NodeInventory`].
    pub nodes: Vec<usize>,
    pub from: Millis,
    pub until: Millis,
    /// The users who can use the reserved nodes.
    pub users: Vec<String>,
    /// The projects that can use the reserved nodes.
    pub projects: Vec<String>,
}

impl NodeBooking {
    /// Returns whether the reservation includes the account.
    pub fn is_for(&self, account: &Account) -> bool {
        self.users.contains(&account.user) || account.project.as_ref().is_some_and(|p| self.projects.contains(p))
    }

    /// Returns whether a job of this account that runs from `now` to `end` would conflict with the reservation.
    pub(crate) fn excludes(&self, account: &Account, now: Millis, end: Millis) -> bool {
        now < self.until && end > self.from && !self.is_for(account)
    }
}
