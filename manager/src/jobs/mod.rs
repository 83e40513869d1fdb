//! Job logic that the control plane's API and the queue's loop share.
//!
//! Both add jobs to the queue and end them, and both have to know which nodes a job could ever run on. The loop in
//! `queue` decides when a job starts and detects when it has finished.
//!
//! - `submit` adds jobs; `check` and `limits` refuse those that could never run.
//! - `rules` checks the queue's rules, and `site` applies their defaults to jobs.
//! - `end` ends jobs, or puts them back into the queue; `start_pause` delays those that could not be started.
//! - `give_way` warns a job before it is preempted; `health` has the partitions' scripts, and sets nodes aside.
//! - `view` turns the tables into the input of `hoist-queue`; `machines` describes the nodes' devices and the requests
//!   for them, `capacity` what services leave of the nodes, and `depend` the dependencies between jobs.
//! - `account` records the resource usage of jobs, and `checkpoint` lets requeued jobs resume where they stopped.
//! - `quotas` has the rules about quotas and lending, and `budget` enforces `device_hours`.
//! - `sessions` has the rules for interactive sessions, and `replicas` those for the jobs of services in the queue.
//! - `session_change` applies new settings to a session, and `session_commands` completes its container.
//! - `suspension` freezes running jobs, and `history` records their earlier attempts.
//! - `owners` checks before each start who a job's owner is, and what they may do. `holds` holds and releases jobs.
//! - `attempt_service` defines the service of a job that starts. `code` has the rules for snapshots sent with jobs.
//! - `archive` takes the service and tasks of a finished job out of their tables, and brings them back.
//! - `recovered_sessions` takes over the containers that sessions got from managers which are lost.

mod account;
pub(crate) mod archive;
pub(crate) mod attempt_service;
mod attempts;
pub(crate) mod attendance;
pub(crate) mod budget;
mod capacity;
mod check;
mod checkpoint;
pub(crate) mod code;
mod depend;
mod end;
pub(crate) mod give_way;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod holds;
pub(crate) mod isolation;
mod likely_nodes;
mod limits;
mod machines;
pub(crate) mod owners;
pub(crate) mod quotas;
pub(crate) mod recovered_sessions;
mod refusal;
pub(crate) mod replicas;
mod rules;
pub(crate) mod session_change;
pub(crate) mod session_commands;
pub(crate) mod sessions;
pub(crate) mod site;
pub(crate) mod start_pause;
mod submit;
pub(crate) mod suspension;
mod view;

pub(crate) use account::{device_model, exempt_millis, usage_of};
pub(crate) use attempts::is_active;
pub(crate) use check::{check, check_priority};
pub(crate) use checkpoint::{checkpoint_name, checkpoint_result, record_restore_outcome};
pub(crate) use depend::{DependencyStatus, JobStateIndex, waits_for_others};
pub(crate) use end::{
    AttemptOutcome, MAX_RESTRICTED_GRACE, close, close_with_usage, count, drop_service, end, mark_leaving, remove,
    remove_service, requeue_ended, stop_containers, why_service_decides,
};
pub(crate) use hoist_proto::cron::read_schedule;
pub(crate) use hoist_proto::label::JOB;
pub use limits::MAX_TASKS_PER_JOB;
pub(crate) use refusal::JobRequestError;
pub(crate) use rules::{check_rules, check_rules_are_supported};
pub(crate) use submit::{accept, can_see, is_admin, owner, queue, submit};
pub(crate) use view::QueuePassView;

pub(crate) use likely_nodes::likely_nodes;
