//! Tells a rollback that fails from one that has to wait for a node.
//!
//! The earlier release's image or files may be only on nodes that are away. A pause would keep the bad release even after
//! their return.

use hoist_proto::spec::{Service, Task, TaskState, UpdateState};
use hoist_store::Tables;

use crate::tasks::{
    RestartVerdict,
    missing_image::{MIN_RETRIES, may_be_on_absent_node},
    verdict,
};

/// Returns whether a task of a rollback got no container, and that does not count against the release.
pub(super) fn is_excused(tables: &Tables, service: &Service, task: &Task) -> bool {
    let is_rolling_back = service.update.as_ref().is_some_and(|update| update.state == UpdateState::RollbackStarted);
    let is_unprepared = task.status.state == TaskState::Rejected && task.status.container_id.is_none();
    if !is_rolling_back || !is_unprepared || tables.nodes().len() < 2 {
        return false;
    }

    let has_successor = task.desired > TaskState::Running;
    let gets_successor = service.spec.task.restart.is_none() || verdict(service, task) != RestartVerdict::Leave;

    let may_yet_succeed = task.rejected_on.len() < MIN_RETRIES as usize || may_be_on_absent_node(tables, task);
    has_successor || gets_successor && may_yet_succeed
}
