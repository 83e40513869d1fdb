//! The records behind the leader's checks of nodes: what to check, which tasks wait for a decision, and the results.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    id::{NodeId, ServiceId},
    label,
    spec::{Admission, DirectoryRole, JobPhase, Node, NodeFault, NodeFaultSource, NodeScript, Task, TaskState},
};
use hoist_store::Tx;

use super::{ControlApi, ControlError};
use crate::jobs::health;

const DEFAULT_CHECK_INTERVAL_SECONDS: u32 = 60;

/// What the rules of a node's partitions say about its health.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeHealthRules {
    pub checks: Vec<NodeScript>,
    /// The shortest interval of the checks, if there are any.
    pub interval: Option<Duration>,
    /// Whether the script or the directory that has caused the node's fault is no longer asked for.
    pub is_fault_obsolete: bool,
}

impl ControlApi {
    pub fn health_rules(&self, node: &Arc<Node>) -> NodeHealthRules {
        self.inner.store.view(|tables| {
            let partitions = health::partitions_of(tables, node);
            let mut checks = Vec::new();
            for check in partitions.iter().filter_map(|partition| health::health_check(partition, node)) {
                if !checks.contains(&check) {
                    checks.push(check);
                }
            }

            let checked = partitions.iter().filter(|partition| partition.health_check.is_some());
            let seconds =
                checked.map(|one| one.health_check_interval_seconds.unwrap_or(DEFAULT_CHECK_INTERVAL_SECONDS));
            let interval = seconds.min().map(|seconds| Duration::from_secs(seconds.into()));

            let mut strict = partitions.iter().filter(|partition| !partition.skip_directory_checks);
            let is_fault_obsolete = match node.status.fault.as_ref().map(|fault| &fault.source) {
                Some(NodeFaultSource::Prolog) => partitions.iter().all(|partition| partition.prolog.is_none()),
                Some(NodeFaultSource::Epilog) => partitions.iter().all(|partition| partition.epilog.is_none()),
                Some(NodeFaultSource::Directory(directory)) => match directory.role {
                    DirectoryRole::Home | DirectoryRole::Work => !partitions.is_empty() && strict.next().is_none(),
                    DirectoryRole::Mount | DirectoryRole::NodeFiles => {
                        !strict.any(|one| health::mount_sources(one).any(|source| source == directory.path))
                    }
                },
                _ => false,
            };
            NodeHealthRules { checks, interval, is_fault_obsolete }
        })
    }

    /// Records the result of a check, unless the node's fault has changed since `checked` was read.
    #[hoist_toolbox::boxed]
    pub async fn record_health(&self, checked: &Node, fault: Option<NodeFault>) -> Result<(), ControlError> {
        let record = |tx: &mut Tx<'_>| {
            if tx.nodes().get(&checked.id).is_some_and(|node| node.status.fault == checked.status.fault) {
                health::set_fault(tx, &checked.id, fault.as_ref())?;
            }
            Ok(())
        };
        self.inner.store.update(record).await
    }

    /// Returns the tasks of a job's attempt once all of them wait for their admission.
    pub fn tasks_to_admit(&self, attempt: &ServiceId) -> Option<Vec<Arc<Task>>> {
        let waits = |task: &Task| {
            matches!(task.status.job_phase(), Some(JobPhase::Waiting(_)))
                && task.job_orders.admission.is_none()
                && task.desired <= TaskState::Running
        };

        let tasks: Option<Vec<Arc<Task>>> = self.inner.store.view(|tables| {
            let asked = tables.tasks_of(attempt).filter(|task| task.spec.job.is_some());
            asked.map(|task| waits(task).then(|| task.clone())).collect()
        });
        tasks.filter(|tasks| !tasks.is_empty())
    }

    /// Lets the tasks start, unless there are `unfit` nodes: the tasks on those are refused, which stops the others.
    #[hoist_toolbox::boxed]
    pub async fn admit_tasks(
        &self,
        tasks: &[Arc<Task>],
        unfit: &[(NodeId, Option<NodeFault>)],
    ) -> Result<(), ControlError> {
        let decide = |tx: &mut Tx<'_>| {
            for (node, fault) in unfit {
                fault.iter().try_for_each(|fault| health::set_aside(tx, node, fault))?;
            }

            for task in tasks {
                if tx.tasks().get(&task.id).is_none() {
                    continue;
                }
                if unfit.is_empty() {
                    tx.modify::<Task>(&task.id, grant)?;
                } else if unfit.iter().any(|(node, _)| task.node.as_ref() == Some(node)) {
                    tx.modify::<Task>(&task.id, |task| task.job_orders.admission = Some(Admission::Refused))?;
                }
            }
            Ok(())
        };
        self.inner.store.update(decide).await
    }
}

/// A session that starts without its owner's home says so at each login.
fn grant(task: &mut Task) {
    task.job_orders.admission = Some(Admission::Granted);

    if task.spec.container.labels.contains_key(label::SESSION)
        && let Some(JobPhase::Waiting(missing)) = task.status.job_phase()
        && let Some(home) = missing.iter().find(|directory| directory.role == DirectoryRole::Home)
    {
        Arc::make_mut(&mut task.spec).container.env.push(format!("HOIST_MISSING_HOME={}", home.path));
    }
}
