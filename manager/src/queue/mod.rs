//! The job queue. The crate `hoist-queue` makes the decisions; the loop here turns the tables into its input, and
//! writes what it decides.
//!
//! A job that starts becomes a service of mode `replicated-job` whose tasks already have their nodes, all in one
//! transaction: it starts once or not at all, even if a manager fails.
//!
//! - `settle` detects how running jobs ended, and ends those whose time is up.
//! - `absence` handles the grace period of jobs whose node is down.
//! - `begin` creates the service and the tasks of a job that starts.
//! - `batch` prepares Slurm's variables for a job's script.
//! - `idle` ends jobs that leave devices idle, and `recur` creates the runs of recurring jobs.
//! - `replicas` keeps a job for each replica of a service with `x-hoist-queue`.
//! - `archiver` takes the records of finished jobs out of memory, and `expiry` removes jobs after `keep_hours`.
//! - `run` is the loop, and `reasons` records why jobs wait.

pub(crate) mod abandoned;
mod absence;
#[cfg(test)]
mod admin_tests;
#[cfg(test)]
mod archive_tests;
pub(crate) mod archiver;
#[cfg(test)]
mod array_tests;
mod batch;
#[cfg(test)]
mod batch_tests;
mod begin;
#[cfg(test)]
mod clock_tests;
#[cfg(test)]
mod device_tests;
mod expiry;
#[cfg(test)]
mod health_tests;
mod hosts;
mod idle;
#[cfg(test)]
mod image_tests;
mod notice;
#[cfg(test)]
mod owner_tests;
#[cfg(test)]
mod quota_tests;
mod reasons;
mod recur;
#[cfg(test)]
mod replica_tests;
mod replicas;
mod report;
mod run;
#[cfg(test)]
mod session_tests;
mod settle;
#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) use run::pass;
pub(crate) use run::run;

pub(crate) use crate::jobs::attendance::Attendance;
