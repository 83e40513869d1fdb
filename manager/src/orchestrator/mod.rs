//! Brings the tasks of services to their desired state.
//!
//! [`decide`] is a pure function from the tables to [`ReconcileStep`]s, one service at a time, each step with its cause; the
//! steps can be printed. The loop in `run` calls it for the services that have changed, inside the transaction that
//! carries the steps out.

mod decide;
mod failover;
mod failure;
mod handover;
mod job;
mod reaper;
mod rebalance;
mod rejection;
mod run;
mod slot;
mod step;
mod successor;
mod update;

use decide::decide;
#[cfg(test)]
pub(crate) use rebalance::by_policy;
pub(crate) use rebalance::run as rebalancing;
#[cfg(test)]
pub(crate) use run::pass_over_all;
pub(crate) use run::run;
use step::{ReconcileDecision, ReconcileStep};

#[cfg(test)]
mod tests;
