//! `/services/{id}`: one service with its tasks and its log; scales, restarts and rolls it back.

use std::sync::Arc;

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State},
    http::Method,
};
use hoist_api::{client_identity::ClientIdentity, dto, error::ApiError};
use hoist_proto::spec::{ScaleOptions, Service, ServiceMode, TaskState};
use serde_json::json;

use super::{
    project,
    services::{TASK_COLUMNS, rows},
};
use crate::{
    api::url_encode,
    app::DashboardApp,
    data::{services, usage_charts},
    frame::{PageContent, PageResult, redirect_to, render},
    list_query::PageQuery,
    merged_log,
    session::BrowserSession,
    table::{DataTable, StatusTone},
    text::plain,
    work::OperationLabels,
};

#[derive(Template)]
#[template(path = "service.html")]
struct ServicePage<'a> {
    name: &'a str,
    path: String,
    tone: StatusTone,
    state: String,
    why: String,
    image: &'a str,
    project: Option<&'a str>,
    replicas: Option<u32>,
    /// A project is rolled back as a whole instead.
    can_roll_back: bool,
    is_log: bool,
    content: String,
}

fn page(app: &DashboardApp, session: &BrowserSession, service: &Service, content: String, log: String) -> PageResult {
    let (spec, tasks) = (&service.spec, app.state.control()?.tasks_of(&service.id));
    let (tone, state, why) = services::state(service, &tasks, app.state.now());
    let project = spec.compose.as_ref().map(|origin| origin.project.as_str());
    let body = render(&ServicePage {
        name: &spec.name,
        path: format!("/services/{}", service.id),
        tone,
        state,
        why: plain(&why),
        image: &spec.task.container.image,
        project,
        replicas: if let ServiceMode::Replicated { replicas } = spec.mode { Some(replicas) } else { None },
        can_roll_back: service.previous.is_some() && project.is_none(),
        is_log: !log.is_empty(),
        content,
    });
    app.page(session, &PageContent { title: spec.name.clone(), menu: "/services", body, log, is_still: false })
}

/// The tasks, including those that failed earlier.
pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(id): Path<String>,
    wish: PageQuery,
) -> PageResult {
    let control = app.state.control()?;
    let service = control.service(&id)?;
    let mut tasks = control.tasks_of(&service.id);
    tasks.sort_by(|a, b| (a.slot, b.meta.created).cmp(&(b.slot, a.meta.created)));
    let table = DataTable {
        noun: "task",
        columns: TASK_COLUMNS,
        rows: rows(&app, &tasks),
        empty: "This service has no tasks.",
    };
    let charts = usage_charts::of_service(&app, &service, &wish).await;
    page(&app, &session, &service, charts + &table.show(&wish), String::new())
}

pub async fn logs(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(id): Path<String>,
) -> PageResult {
    let service = app.state.control()?.service(&id)?;
    let what = format!("service:{}", service.id);
    page(&app, &session, &service, merged_log::show(&app, &session, &what).await, what)
}

#[derive(Debug, Clone, Copy)]
enum ServiceAction {
    Scale(u32),
    Restart,
    RollBack,
}

/// `POST /services/{id}/{verb}`
pub async fn change(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path((id, verb)): Path<(String, String)>,
    form: String,
) -> PageResult {
    let service = app.state.control()?.service(&id)?;
    let (action, doing, done, to_do) = match verb.as_str() {
        "scale" => {
            let replicas = PageQuery::from_form(&form).text("replicas").parse();
            let replicas =
                replicas.map_err(|_| ApiError::bad_request("invalid number of replicas: expected 0 or more"))?;
            (ServiceAction::Scale(replicas), "Scaling", "Scaled", "scale")
        }
        "restart" => (ServiceAction::Restart, "Restarting", "Restarted", "restart"),
        "rollback" => (ServiceAction::RollBack, "Rolling back", "Began to roll back", "roll back"),
        _ => return Err(ApiError::not_found(format!("unknown action {verb:?}")).into()),
    };
    let (name, path) = (&service.spec.name, format!("/services/{}", service.id));
    let words = OperationLabels {
        doing: format!("{doing} {name}"),
        done: format!("{done} {name}"),
        to_do: format!("{to_do} {name}"),
    };
    app.change(&session, words, apply(app.clone(), session.peer.clone(), service, action)).await;
    redirect_to(&path)
}

async fn apply(
    app: DashboardApp,
    peer: ClientIdentity,
    service: Arc<Service>,
    action: ServiceAction,
) -> Result<(), ApiError> {
    let Some(origin) = &service.spec.compose else { return update(&app, peer, &service, action).await };
    match action {
        ServiceAction::Scale(replicas) => {
            let path = format!("/hoist/v1/projects/{}/scale", url_encode(&origin.project));
            let options = ScaleOptions { scale: [(origin.service.clone(), replicas)].into() };
            project::follow(&app, peer, &path, Some(json!(options)), &origin.project).await
        }
        ServiceAction::Restart => {
            let tasks = app.state.control()?.tasks_of(&service.id);
            let containers: Vec<String> = tasks
                .iter()
                .filter(|task| task.desired == TaskState::Running)
                .filter_map(|task| task.status.container_id.clone())
                .collect();
            for id in containers {
                app.api.call(peer.clone(), Method::POST, &format!("/containers/{id}/restart"), None).await?;
            }
            Ok(())
        }
        ServiceAction::RollBack => Err(ApiError::bad_request("a project is rolled back as a whole, from its history")),
    }
}

/// Changes a service that belongs to no project, as `hoist service update` does.
async fn update(
    app: &DashboardApp,
    peer: ClientIdentity,
    service: &Service,
    action: ServiceAction,
) -> Result<(), ApiError> {
    let path = format!("/services/{}", service.id);
    let dto::service::Service { mut spec, version, .. } = app.api.get(peer.clone(), &path).await?;
    let mut path = format!("{path}/update?version={}", version.index);
    match (action, &mut spec.mode.replicated) {
        (ServiceAction::Scale(replicas), Some(mode)) => mode.replicas = Some(replicas.into()),
        (ServiceAction::Scale(_), None) => return Err(ApiError::bad_request("it is not a replicated service")),
        (ServiceAction::Restart, _) => spec.task_template.force_update += 1,
        (ServiceAction::RollBack, _) => path.push_str("&rollback=previous"),
    }
    app.api.call(peer, Method::POST, &path, Some(&json!(spec))).await.map(drop)
}
