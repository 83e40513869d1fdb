//! Backups, restores, drills and checks. Each is a stored job, which the leader takes through its phases.
//!
//! - `coverage` finds the data that policies cover, and `catalog` the backups that targets have.
//! - `requests` and `schedule` create jobs, `jobs` has their transactions, and `runner` carries them out: with `back_up`,
//!   `restore`, `drill`, or a check. They reach the nodes through a `session`, and `stopping` interrupts their services.
//! - `destination` decides where restored data goes, and `retention` alone which backups are removed.
//! - `reports` remembers the outcomes, and `status` tells users about them.

mod back_up;
mod catalog;
mod coverage;
mod destination;
mod drill;
mod jobs;
mod lost_node;
mod relevance;
mod requests;
mod restore;
mod retention;
mod rights;
mod runner;
mod schedule;
mod search;
mod session;
mod status;
mod stopping;
mod subject;
mod targets;
#[cfg(test)]
mod tests;
mod thinning;

pub(super) use coverage::{gap_in_policies, ineffective_exclusion, unused_dump, why_not_scheduled};
pub(super) use jobs::BackupBoard;
pub use jobs::RequestedJobs;
pub use requests::BackupOptions;
pub use session::BackupNodes;
pub(super) use status::last_backup;
pub use status::{BackupStatus, BackupStatuses};
