//! Decides which waiting jobs start next, and on which nodes. A pure function from jobs, nodes and accounts to a plan
//! with reasons.
//!
//! - [`NodeInventory`] contains the nodes with their resources and devices; [`WaitingJob`] and [`RunningJob`] are the jobs.
//! - [`plan()`] makes one pass: it sorts the waiting jobs by priority and fair share, starts those that fit, fills gaps
//!   with jobs that delay none of those ahead of them, and chooses the jobs that are preempted by more important ones.
//!   [`plan_with_arrays`] takes the like jobs of an array as one entry.
//! - [`QueuePlan`] gives the reason why each pending job is waiting, and its expected start time.
//! - [`JobCost`] is what a job keeps from others, which counts against its [`Quotas`].
//! - [`DecayingUsage`] is the past usage of an account, which counts less over time.
//!
//! Nothing here blocks, writes, or reads the clock. The same input always gives the same plan, so a month can be
//! simulated in seconds (`cargo run --release -p hoist-queue --example month`).
//!
//! All times and durations are in milliseconds. Read `pass` first, then `place`.
#![forbid(unsafe_code)]

mod admission;
mod amount;
mod cost;
mod forecast;
mod job;
mod lab;
mod ledger;
mod machine;
mod order;
mod outlook;
mod pass;
mod place;
mod plan;
mod policy;
mod preempt;
mod quota;
mod shadow;
mod usage;

pub use admission::NewJob;
pub use amount::{NodeCapacity, ResourceAmount};
pub use cost::{JobCost, NodeGpus, hourly_devices};
pub use hoist_proto::spec::JobStanding;
pub use job::{ArrayLimit, JobShape, NodePlacement, RunningJob, TaskSpread, WaitingJob};
pub use lab::{Node, NodeInventory};
pub use machine::{DeviceCandidates, DeviceDemand, DevicePick, NodeDevices};
pub use pass::{plan, plan_with_arrays};
pub use place::{UnsatisfiableRequest, why_unsatisfiable};
pub use plan::{GIVEN_WAY_REASON, PassInput, PendingEntry, PendingReason, PlannedStart, QueuePlan};
pub use policy::{NodeBooking, Partition, Preemption, QueuePolicy};
pub use quota::{Quota, Quotas};
pub use usage::{Account, AccountUsages, DecayingUsage};

/// A time or a duration, in milliseconds; times count from the Unix epoch.
pub type Millis = u64;

/// The end time of a job without a time limit: later than that of any other job.
pub const NO_END_TIME: Millis = Millis::MAX / 4;

#[cfg(test)]
mod tests;
