//! What a node knows about itself: its disk, its daemon, its firewall and its containers.

use axum::{Json, extract::State};
use hoist_proto::{
    spec::{DataPath, NodeCondition, Topic},
    unit::format_bytes,
};
use serde::{Deserialize, Serialize};

use super::{
    Findings, Scope,
    containers::{self, FailedContainer},
};
use crate::{ApiState, params::QueryParams};

/// A disk is nearly full below both limits: a tenth of a large disk is plenty.
const MIN_FREE_PERCENT: u64 = 10;
const MIN_FREE_BYTES: u64 = 5_000_000_000;
/// It has room again at this percentage of a limit, so that a disk near one causes no stream of messages.
const RECOVERED_PERCENT: u64 = 120;
/// A write that fails once is repeated.
const WRITE_DELAY_SECONDS: u64 = 15;
/// The kinds of a daemon's problems of which channels are notified.
pub(super) const DAEMON_KINDS: [&str; 3] = ["loop", "journal", "charts"];

/// The answer to `GET /hoist/v1/node/problems`. The manager that asks judges it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MachineReport {
    pub(super) condition: NodeCondition,
    pub(super) failed_loops: Vec<String>,
    pub(super) journal_failure: Option<String>,
    pub(super) charts_failure: Option<String>,
    pub(super) firewall: Vec<String>,
    pub(super) containers: Vec<FailedContainer>,
    /// Such a node reports only its condition.
    #[serde(skip)]
    pub(super) is_from_older_version: bool,
}

/// `GET /hoist/v1/node/problems`; with `all`, also its containers and firewall.
pub(crate) async fn get(State(state): State<ApiState>, params: QueryParams) -> Json<MachineReport> {
    let scope = if params.flag("all") { Scope::All } else { Scope::Notified };
    let paths = state.engine.networks().test_data_paths().await;
    Json(examine(&state, scope, paths).await)
}

pub(super) async fn examine(state: &ApiState, scope: Scope, data_paths: Vec<DataPath>) -> MachineReport {
    let disk = rustix::fs::statvfs(&state.facts().data_root).ok();
    let disk_free = disk.as_ref().map_or(0, |disk| disk.f_bavail * disk.f_frsize);
    let disk_total = disk.as_ref().map_or(0, |disk| disk.f_blocks * disk.f_frsize);
    let encrypts_in_user_space = state.engine.networks().encrypts_in_user_space().await;
    let loops = hoist_toolbox::loop_failures();

    let mut report = MachineReport {
        condition: NodeCondition { disk_free, disk_total, data_paths, encrypts_in_user_space },
        failed_loops: loops.iter().map(|(name, failure)| format!("{name}: {}", failure.message)).collect(),
        journal_failure: state.timeline.failure(),
        charts_failure: crate::usage::recording_failure(),
        ..MachineReport::default()
    };
    if scope == Scope::All {
        report.firewall = state.engine.networks().warnings().await;
        report.containers = containers::failed(state).await;
    }
    report
}

/// Examines this machine without the cluster's records.
pub(super) async fn examine_alone(state: &ApiState) -> Findings {
    let report = examine(state, Scope::All, Vec::new()).await;
    let name = state.facts().host_name.clone();
    let id = state.member.node().map_or_else(|| name.clone(), |id| id.to_string());

    let mut findings = Findings::default();
    report.find(&id, &name, false, &mut findings);
    for container in &report.containers {
        container.add_to(&mut findings, &name);
    }
    findings
}

impl MachineReport {
    /// Adds the problems of the node with this id and name, but for those of its containers and tunnels.
    pub(super) fn find(&self, id: &str, name: &str, was_full: bool, findings: &mut Findings) {
        let subject = format!("node {name}");
        let NodeCondition { disk_free, disk_total, .. } = self.condition;

        if disk_total == 0 {
            findings.undecided.insert(format!("disk/{id}"));
            findings.cannot_check(format!("the disk of {subject}"), "its file system reports no size");
        } else if is_nearly_full(&self.condition, was_full) {
            findings
                .add(format!("disk/{id}"), Topic::Disk, &subject, "has a nearly full disk")
                .because(format!("{} of {} are free", format_bytes(disk_free), format_bytes(disk_total)))
                .on_node(name);
        }

        if !self.failed_loops.is_empty() {
            findings
                .add(format!("loop/{id}"), Topic::Node, &subject, "had to restart a background loop")
                .because(format!("{}; please report this bug, and restart the daemon", self.failed_loops.join("; ")))
                .on_node(name);
        }

        let writes = [
            ("journal", "cannot write its timeline", &self.journal_failure),
            ("charts", "cannot write its charts", &self.charts_failure),
        ];
        for (kind, state, failure) in writes {
            let Some(why) = failure else { continue };
            findings
                .add(format!("{kind}/{id}"), Topic::Disk, &subject, state)
                .because(why)
                .on_node(name)
                .notify_after(WRITE_DELAY_SECONDS);
        }

        if !self.firewall.is_empty() {
            findings
                .add(format!("firewall/{id}"), Topic::Node, &subject, "has a network warning")
                .because(self.firewall.join("\n"))
                .on_node(name)
                .warning()
                .never_notify();
        }

        if self.is_from_older_version {
            findings
                .cannot_check(format!("the daemon and the plain containers of {subject}"), "it runs an older version");
        }
    }
}

fn is_nearly_full(condition: &NodeCondition, was_full: bool) -> bool {
    let limit = (condition.disk_total / 100 * MIN_FREE_PERCENT).min(MIN_FREE_BYTES);
    condition.disk_free < if was_full { limit / 100 * RECOVERED_PERCENT } else { limit }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings_of(report: &MachineReport, was_full: bool) -> Findings {
        let mut findings = Findings::default();
        report.find("n1", "w1", was_full, &mut findings);
        findings
    }

    #[test]
    fn a_disk_near_its_limit_keeps_its_state() {
        let condition = NodeCondition { disk_free: 1100, disk_total: 10_000, ..NodeCondition::default() };
        let report = MachineReport { condition, ..MachineReport::default() };

        assert!(findings_of(&report, false).problems.is_empty());
        assert!(findings_of(&report, true).problems.contains_key("disk/n1"));
    }

    #[test]
    fn failures_of_the_daemon_are_notified_and_an_unmeasured_disk_is_unknown() {
        let report = MachineReport {
            failed_loops: vec!["trash: a panic".into()],
            journal_failure: Some("no space".into()),
            charts_failure: Some("no space".into()),
            ..MachineReport::default()
        };
        let findings = findings_of(&report, false);

        assert_eq!(findings.problems.len(), DAEMON_KINDS.len());
        for kind in DAEMON_KINDS {
            assert!(findings.problems[&format!("{kind}/n1")].notify_after_seconds.is_some());
        }
        assert_eq!(findings.unknown[0].subject, "the disk of node w1");
    }
}
