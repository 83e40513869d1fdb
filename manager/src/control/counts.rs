//! Object counts for metrics.

use std::collections::BTreeMap;

use hoist_proto::spec::{JobState, NodeState, TaskState};
use hoist_store::CommitStats;

use super::ControlApi;
use crate::tasks::displayed;

/// Counts of the cluster's records.
#[derive(Debug, Clone, Default)]
pub struct RecordCounts {
    pub nodes: BTreeMap<NodeState, usize>,
    pub tasks: BTreeMap<TaskState, usize>,
    pub jobs: BTreeMap<JobState, usize>,
    pub services: usize,
    pub networks: usize,
    pub volumes: usize,
    pub secrets: usize,
    pub configs: usize,
}

impl ControlApi {
    /// Counts all records.
    pub fn record_counts(&self) -> RecordCounts {
        self.inner.store.view(|tables| {
            let mut census = RecordCounts {
                services: tables.services().len() + tables.archived_attempts().len(),
                networks: tables.networks().len(),
                volumes: tables.volumes().iter().filter(|volume| !volume.noted).count(),
                secrets: tables.secrets().len(),
                configs: tables.configs().len(),
                ..RecordCounts::default()
            };
            tables.nodes().iter().for_each(|node| *census.nodes.entry(node.status.state).or_default() += 1);
            for task in tables.tasks().iter() {
                *census.tasks.entry(displayed(tables, task).status.displayed_state()).or_default() += 1;
            }
            for task in tables.archived_attempts().iter().flat_map(|attempt| &attempt.tasks) {
                *census.tasks.entry(task.state).or_default() += 1;
            }
            tables
                .job_index()
                .counts()
                .iter()
                .for_each(|(state, count)| *census.jobs.entry(*state).or_default() += *count);
            census
        })
    }

    /// Returns statistics on the commits since this manager started.
    pub fn commits(&self) -> CommitStats {
        self.inner.store.commits()
    }
}
