//! Containers that have failed. Channels are not notified, because a user's `hoist run` may fail on purpose.

use std::cmp::Reverse;

use hoist_engine::{Container, ContainerListOptions, ContainerRunState, ContainerStatus, FinishedJobs, HealthStatus};
use hoist_proto::{clock::Timestamp, label, spec::Topic};
use jiff::SignedDuration;
use serde::{Deserialize, Serialize};

use super::Findings;
use crate::ApiState;

/// An earlier exit no longer needs attention.
const RECENT_EXIT_WINDOW: SignedDuration = SignedDuration::from_hours(24);
const MAX_CONTAINERS: usize = 1000;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FailedContainer {
    pub(super) id: String,
    name: String,
    project: Option<String>,
    /// A service's containers are judged together, where its records are known.
    pub(super) is_task: bool,
    state: String,
    detail: String,
}

/// Returns this machine's failed containers, the most recently started first. Those of jobs concern their owners.
pub(super) async fn failed(state: &ApiState) -> Vec<FailedContainer> {
    let now = state.now();
    let describe = |container: Container| {
        let labels = &container.effective.labels;
        let (state, detail) = trouble(&container.state, now).filter(|_| !labels.contains_key(label::JOB))?;
        let failed = FailedContainer {
            id: container.id.to_string(),
            name: container.name.to_string(),
            project: labels.get(label::PROJECT).cloned(),
            is_task: labels.contains_key(label::TASK),
            state: state.to_owned(),
            detail,
        };
        Some((container.state.started_at, failed))
    };

    let all = ContainerListOptions { all: true, ..ContainerListOptions::default() };
    let mut failed: Vec<_> =
        state.engine.summaries(all, FinishedJobs::Omit, describe).await.into_iter().flatten().collect();
    failed.sort_by_key(|(started, container)| (container.is_task, Reverse(*started)));
    failed.into_iter().take(MAX_CONTAINERS).map(|(_, container)| container).collect()
}

fn trouble(state: &ContainerRunState, now: Timestamp) -> Option<(&'static str, String)> {
    let code = state.exit_code.unwrap_or(0);
    let is_old = state.finished_at.is_some_and(|ended| now.duration_since(ended) >= RECENT_EXIT_WINDOW);
    let error_or_code = || if state.error.is_empty() { format!("exited ({code})") } else { state.error.clone() };

    match state.status {
        ContainerStatus::Running => {
            let health = state.health.as_ref().filter(|health| health.status == HealthStatus::Unhealthy)?;
            let line = health.log.last().and_then(|check| check.output.lines().find(|line| !line.trim().is_empty()));
            Some(("is unhealthy", format!("health check: {}", line.unwrap_or("failed without a message"))))
        }
        ContainerStatus::Restarting => Some(("keeps restarting", error_or_code())),
        _ if is_old => None,
        ContainerStatus::Dead => Some(("is dead", error_or_code())),
        ContainerStatus::Created if !state.error.is_empty() => Some(("cannot start", error_or_code())),
        ContainerStatus::Exited if state.oom_killed => Some(("ran out of memory", error_or_code())),
        ContainerStatus::Exited if code != 0 && !state.stopped_by_hand => Some(("has failed", error_or_code())),
        _ => None,
    }
}

impl FailedContainer {
    pub(super) fn add_to(&self, findings: &mut Findings, node: &str) {
        findings
            .add(format!("container/{}", self.id), Topic::Failed, format!("container {}", self.name), &self.state)
            .because(&self.detail)
            .on_node(node)
            .in_project(self.project.as_deref())
            .with_log_of(Some(&self.id))
            .never_notify();
    }
}
