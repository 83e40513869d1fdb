//! Abandoned attempts whose containers may still be running on a node that is down.

use std::collections::HashMap;

use hoist_proto::{id::NodeId, label::JOB, spec::Job};
use hoist_store::Tables;

use crate::tasks::may_be_running;

/// Whether a job has not finished, or has finished but may still have running containers.
pub(crate) fn is_active(tables: &Tables, job: &Job) -> bool {
    let mut tasks = job.status.service.iter().flat_map(|service| tables.tasks_of(service));
    !job.status.state.is_final() || tasks.any(|task| may_be_running(tables, task))
}

/// Returns, by the job's id, a node on which an earlier attempt has not provably stopped.
pub(super) fn unconfirmed(tables: &Tables) -> HashMap<&str, &NodeId> {
    tables
        .removed_services()
        .filter_map(|service| {
            let job = service.spec.labels.get(JOB)?;
            let task = tables.tasks_of(&service.id).find(|task| may_be_running(tables, task))?;
            Some((job.as_str(), task.node.as_ref()?))
        })
        .collect()
}
