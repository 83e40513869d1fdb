//! The only place that decides what is a problem. The dashboard, `system check`, metrics and notifications present it.
//!
//! The leader examines its records and a `survey` of the nodes, and other managers pass its answer on. A node without
//! `contact` to a leader knows only its own `machine`. Whatever could not be examined is listed as unknown.

mod contact;
mod containers;
mod data;
mod findings;
mod jobs;
mod machine;
mod nodes;
mod routes;
mod services;
mod survey;

use axum::{
    Json,
    extract::{Request, State},
    http::StatusCode,
};
use hoist_manager::control::ControlApi;
use hoist_proto::{clock::Timestamp, id::NodeId, spec::Automation};
use hoist_store::Tables;

pub use contact::{Contact, LeaderContact, contact};
pub use findings::Findings;
pub(crate) use machine::get as get_of_node;
pub use services::{CANNOT_START, is_watched};

use crate::{
    ApiState,
    dto::problem::ProblemReport,
    proxy::{
        fetch::{self, NodeRequestError},
        was_forwarded,
    },
};

/// Outlasts the restart of a chat server.
const DELIVERY_DELAY_SECONDS: u64 = 300;

/// Recent answers of other nodes, so that many readers cost no more than one.
#[derive(Default)]
pub struct ProblemCache {
    survey: survey::SurveyCache,
    probe: contact::ProbeCache,
}

/// Which problems a caller needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// At least those that are sent to channels. No node has to list its containers or firewall rules for them.
    Notified,
    All,
}

/// `GET /hoist/v1/problems`
pub(crate) async fn get(State(state): State<ApiState>, request: Request) -> Json<ProblemReport> {
    let reader = if was_forwarded(&request) { Reader::Manager } else { Reader::User };
    Json(report_for(&state, reader).await)
}

/// Returns what is wrong now, and what could not be checked.
#[hoist_toolbox::boxed]
pub async fn report(state: &ApiState) -> ProblemReport {
    report_for(state, Reader::User).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    User,
    /// One that takes this manager for the leader. Its request is not passed on again.
    Manager,
}

async fn report_for(state: &ApiState, reader: Reader) -> ProblemReport {
    let contact = contact(state).await;
    let Some(control) = state.member.control().filter(|_| contact.is_current()) else {
        let mut findings = machine::examine_alone(state).await;
        contact.explain(&mut findings);
        return findings.into_report();
    };

    let reason = match state.member.other_leader() {
        None => return examine(state, &control, Scope::All).await.into_report(),
        Some(_) if reader == Reader::Manager => "the leader has just changed".to_owned(),
        Some(leader) => match ask_leader(state, &control, &leader).await {
            Ok(report) => return report,
            Err(NodeRequestError::Status(StatusCode::NOT_FOUND)) => "the leader runs an older version".to_owned(),
            Err(error) => format!("the leader does not answer: {error}"),
        },
    };

    let mut findings = examine_as_any_manager(state, &control, Scope::All).await;
    findings.cannot_check("routes and copies of images", reason);
    findings.into_report()
}

async fn ask_leader(
    state: &ApiState,
    control: &ControlApi,
    leader: &NodeId,
) -> Result<ProblemReport, NodeRequestError> {
    let leader = control.node(leader.as_str()).map_err(|_| NodeRequestError::NotReady)?;
    fetch::json(state, &leader, "/hoist/v1/problems").await
}

/// Examines the cluster, on its leader.
#[hoist_toolbox::boxed]
pub async fn examine(state: &ApiState, control: &ControlApi, scope: Scope) -> Findings {
    let mut findings = examine_as_any_manager(state, control, scope).await;
    routes::find(&control.routes(), &mut findings);
    data::find_in_images(&control.missing_image_copies(), &mut findings);
    control.store().view(|tables| {
        for problem in findings.problems.values_mut().filter(|problem| problem.project.is_none()) {
            problem.project = project_of(tables, problem.kind(), problem.object());
        }
    });

    if let Some(automation) = control.store().view(|tables| tables.automation().cloned()) {
        findings.list_undecided(&automation.problems);
    }
    findings
}

async fn examine_as_any_manager(state: &ApiState, control: &ControlApi, scope: Scope) -> Findings {
    let answers = survey::ask_nodes(state, control, scope).await;
    let now = state.now();

    let mut findings = Findings::default();
    control.store().view(|tables| {
        nodes::find(tables, &answers, now, &mut findings);
        services::find(tables, now, &mut findings);
        jobs::find(tables, now, &mut findings);
        if let Some(automation) = tables.automation() {
            find_in_channels(automation, now, &mut findings);
        }
    });
    data::find_in_backups(control.backup_statuses(), &mut findings);
    findings
}

/// Returns the project of the object in a problem's key.
pub fn project_of(tables: &Tables, kind: &str, object: &str) -> Option<String> {
    let of_service = |name: &str| Some(tables.services().named(name)?.spec.compose.as_ref()?.project.clone());
    let of_volume = || tables.volumes().named(object)?.project.clone();

    match kind {
        "service" | "bridge" | "queue" | "follow" | "update" | "route" | "drill" => of_service(object),
        // Data without a name of its own is called `SERVICE:PATH`.
        "backup" => of_volume().or_else(|| of_service(object.split_once(':')?.0)),
        _ => None,
    }
}

fn find_in_channels(automation: &Automation, now: Timestamp, findings: &mut Findings) {
    for (key, notice) in automation.delivery_problems(now) {
        findings
            .add(key, notice.topic, notice.subject, &notice.state)
            .because(notice.detail)
            .warning()
            .notify_after(DELIVERY_DELAY_SECONDS);
    }
}
