//! The problems of the cluster and of what runs in it, as the dashboard and notifications have them.

use std::time::Duration;

use hoist_cli_base::client::Client;
use hoist_docker::dto::problem::{Problem, ProblemReport};
use hoist_timeline::Severity;

use super::{CheckFinding, FindingSeverity};

/// Longer than a manager waits for its leader and the other nodes together.
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);
const PART: &str = "health";

/// `daemon` is `None` if none runs.
pub(super) async fn check(daemon: Option<&Client>) -> Vec<CheckFinding> {
    let unknown =
        |why: &str| vec![finding(FindingSeverity::Unknown, &format!("cannot check services and nodes: {why}"))];
    let Some(client) = daemon else { return unknown("no daemon answers") };

    match tokio::time::timeout(REPORT_TIMEOUT, client.get("/hoist/v1/problems").read()).await {
        Ok(Ok(report)) => describe(&report),
        Ok(Err(error)) if error.status() == Some(404) => unknown("the daemon is older than Hoist 0.12.0"),
        Ok(Err(error)) => unknown(&error.to_string()),
        Err(_) => unknown(&format!("the daemon has not answered within {} s", REPORT_TIMEOUT.as_secs())),
    }
}

fn describe(report: &ProblemReport) -> Vec<CheckFinding> {
    if report.problems.is_empty() && report.unknown.is_empty() {
        return vec![CheckFinding::good(PART, "nothing needs attention")];
    }

    let of_problem = |problem: &Problem| {
        let state = if problem.severity == Severity::Error { FindingSeverity::Alert } else { FindingSeverity::Warning };
        match problem.node.as_ref().filter(|_| problem.kind() == "container") {
            Some(node) => finding(state, &format!("{problem}, on {node}")),
            None => finding(state, &problem.to_string()),
        }
    };
    let unknown = report.unknown.iter().map(|unchecked| finding(FindingSeverity::Unknown, &unchecked.to_string()));
    report.problems.iter().map(of_problem).chain(unknown).collect()
}

fn finding(state: FindingSeverity, text: &str) -> CheckFinding {
    // The output of a health check must not pose as another finding.
    let line = hoist_cli_base::escape::one_line(&text.trim_end().replace('\n', "; "));
    CheckFinding { state, ..CheckFinding::good(PART, line) }
}
