//! `GET /projects/{name}`: a project's services and containers, what `up` would change, up and down.

use std::{collections::BTreeSet, sync::Arc};

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State},
    http::Method,
};
use futures_util::StreamExt;
use hoist_api::error::ApiError;
use hoist_engine::FinishedJobs;
use hoist_proto::spec::{ProjectEvent, RevisionOutcome, RevisionSummary, RollbackOptions, Service, Task, UpRequest};
use hoist_toolbox::json;

use super::containers::FilteredListPage;
use crate::{
    access,
    api::url_encode,
    app::DashboardApp,
    confirm::{self, plan::Confirmation},
    data::{
        containers::{self, ContainerRow},
        image_updates::ImageUpdateStatus,
        project_data,
        project_source::ProjectSource,
        services, usage_charts,
    },
    frame::{PageContent, PageResult, redirect_to, render},
    list_query::PageQuery,
    merged_log,
    session::BrowserSession,
    table::{ActionButton, DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    text::{exact, plain_lines},
    work::{OperationLabels, ProjectOperation},
};

#[derive(Template)]
#[template(path = "project.html")]
struct ProjectPage {
    name: String,
    path: String,
    origin: Option<ProjectSource>,
    /// Whether the project has services; otherwise it was taken down.
    is_there: bool,
    is_running: bool,
    work: Option<ProjectOperation>,
    /// The images of the project's containers that have a newer version.
    newer: Vec<String>,
    services: String,
    charts: String,
    containers: String,
    /// Empty if the project has none.
    data: String,
}

#[derive(Default, Template)]
#[template(path = "changes.html")]
struct ProjectChangesPage {
    name: String,
    path: String,
    files: String,
    steps: String,
    digest: String,
    problem: String,
}

const REVISION_COLUMNS: &[TableColumn] = &[
    column("Revision", "short"),
    column("Outcome", ""),
    column("Changes", ""),
    column("Made", "wide short"),
    column("Log", "short"),
    column("Files", "short"),
];

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
    wish: PageQuery,
) -> PageResult {
    let mut work = app.works.of(&name);
    // Warnings and errors quote the files.
    work.iter_mut().filter(|_| access::only_views()).for_each(|work| work.lines.clear());

    let services: Vec<_> = services::all(&app)
        .into_iter()
        .filter(|(service, _)| service.spec.compose.as_ref().is_some_and(|origin| origin.project == name))
        .collect();
    if services.is_empty() && work.is_none() {
        return Err(ApiError::not_found(format!("no such project: {name}")).into());
    }
    let mut all = containers::all(&app, FinishedJobs::Omit).await;
    all.retain(|one| one.project == name && !one.is_past);
    let name_prefix = format!("{name}_");
    app.refresh_image_updates();
    let newer: BTreeSet<&String> =
        all.iter().map(|one| &one.image).filter(|image| app.newer.of(image) == Some(ImageUpdateStatus::Yes)).collect();
    // The project's name is already in the heading.
    let service = |(service, tasks): &(Arc<Service>, Vec<Arc<Task>>)| {
        let mut row = services::row(service, tasks, app.state.now());
        row.cells[services::PROJECT_COLUMN] = TableCell::default();
        let name = &mut row.cells[services::NAME_COLUMN].text;
        *name = name.strip_prefix(&name_prefix).unwrap_or(name.as_str()).to_owned();
        row
    };
    let container = |one: &ContainerRow| {
        let mut row = one.row();
        row.cells[containers::PROJECT_COLUMN] = TableCell::default();
        row
    };
    let data = app.state.control().map(|control| control.project_data(&name)).unwrap_or_default();
    let charts = usage_charts::of_project(&app, &name, &wish).await;
    let body = render(&ProjectPage {
        charts,
        data: if data.is_empty() { String::new() } else { project_data::table(&name, &data, app.state.now()).plain() },
        newer: newer.into_iter().cloned().collect(),
        path: format!("/projects/{}", url_encode(&name)),
        origin: app.origin(&name),
        is_there: !services.is_empty(),
        is_running: all.iter().any(|one| one.is_up),
        work,
        services: DataTable {
            noun: "service",
            columns: services::SERVICE_COLUMNS,
            rows: services.iter().map(service).collect(),
            empty: "The project is down.",
        }
        .plain(),
        containers: DataTable {
            noun: "container",
            columns: containers::CONTAINER_COLUMNS,
            rows: all.iter().map(container).collect(),
            empty: "This project has no containers.",
        }
        .show(&wish),
        name: name.clone(),
    });
    app.page(&session, &PageContent { title: name, menu: "/projects", body, ..PageContent::default() })
}

/// `GET /projects/{name}/changes`: the result of `hoist up --dry-run`.
pub async fn changes(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
) -> PageResult {
    let path = format!("/projects/{}", url_encode(&name));
    let files = app.known_origin(&name)?.describe();
    let mut page = ProjectChangesPage { name, path, files, ..ProjectChangesPage::default() };

    // Warnings and errors quote the files.
    match confirm::projects::update(&app, &session, &page.name, false).await {
        Ok(mut plan) => {
            plan.notes.retain(|_| session.may_act());
            page.steps = plan.render(Confirmation::Missing);
            page.digest = plan.digest();
        }
        Err(error) if session.may_act() => page.problem = plain_lines(&error.message),
        Err(_) => {
            page.problem =
                "The files cannot be compared. The reason may quote them, so your role does not see it.".into();
        }
    }

    let title = format!("{}: changes", page.name);
    let body = render(&page);
    app.page(&session, &PageContent { title, menu: "/projects", body, is_still: true, ..PageContent::default() })
}

/// `GET /projects/{name}/data`: with the sizes, which take too long for a page that keeps itself up to date.
pub async fn data(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
) -> PageResult {
    let control = app.state.control()?;
    control.project(&name)?;
    let mut all = control.project_data(&name);
    hoist_api::measure_data(&app.state, &mut all).await;

    let title = format!("{name}: data");
    let about = "Everything that the project's services have written to.";
    let table = project_data::table(&name, &all, app.state.now()).plain();
    let body = render(&FilteredListPage { title: &title, about, choices: Vec::new(), table });
    app.page(&session, &PageContent { title, menu: "/projects", body, is_still: true, ..PageContent::default() })
}

/// `GET /projects/{name}/history`
pub async fn history(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
) -> PageResult {
    let control = app.state.control()?;
    let now = app.state.now();
    let mut revisions = control.revisions(&name)?;
    revisions.sort_by_key(|revision| std::cmp::Reverse(revision.number));
    let with_files: Vec<u64> = control.store().view(|tables| {
        tables.revisions_of(&name).iter().filter(|one| one.files.is_some()).map(|one| one.number).collect()
    });

    let project = url_encode(&name);
    let row = |(place, revision): (usize, &RevisionSummary)| {
        let number = revision.number;
        let path = format!("/projects/{project}/rollback?revision={number}");
        let author = revision.author.as_ref().map(|author| format!("by {author}")).unwrap_or_default();
        let files = match session.may_act() && with_files.contains(&number) {
            true => TableCell::link("Files", format!("/projects/{project}/files?revision={number}")),
            false => TableCell::default(),
        };
        let changes = if access::only_views() { &revision.changes } else { revision.most_detailed_changes() };
        let has_worked = matches!(revision.outcome, None | Some(RevisionOutcome::Worked));
        let cause = match &revision.commit {
            Some(commit) => format!("{}, commit {commit}", revision.cause),
            None => revision.cause.clone(),
        };

        TableRow {
            cells: vec![
                number.to_string().into(),
                outcome_cell(revision),
                TableCell::from(changes.join(", ")).below(cause),
                TableCell::ago(revision.created, now).titled(exact(revision.created)).below(author),
                TableCell::link("Log", format!("/logs?project={project}&revision={number}")),
                files,
            ],
            buttons: Vec::from_iter((place > 0).then(|| ActionButton {
                text: if has_worked { "Roll back" } else { "Try again" },
                to: format!("to revision {number}"),
                path,
            })),
        }
    };
    let rows = revisions.iter().enumerate().map(row).collect();
    let table =
        DataTable { noun: "revision", columns: REVISION_COLUMNS, rows, empty: "There are no revisions." }.plain();
    let (title, about) = (
        format!("{name}: history"),
        "A rollback restores the images, secrets and settings of a revision. Volumes, the files on a disk, and the users and certificates of routes stay as they are.",
    );
    let body = render(&FilteredListPage { title: &title, about, choices: Vec::new(), table });
    app.page(&session, &PageContent { title, menu: "/projects", body, ..PageContent::default() })
}

fn outcome_cell(revision: &RevisionSummary) -> TableCell {
    let Some(outcome) = revision.outcome else { return TableCell::default() };
    let tone = match outcome {
        RevisionOutcome::Worked => StatusTone::Good,
        RevisionOutcome::InProgress => StatusTone::Busy,
        RevisionOutcome::Failed | RevisionOutcome::RolledBack => StatusTone::Bad,
        RevisionOutcome::NotStarted | RevisionOutcome::Replaced => StatusTone::Idle,
    };

    TableCell::state(tone, outcome.to_string())
        .below(access::visible_error(revision.reason.as_deref().unwrap_or_default()))
}

#[derive(Template)]
#[template(path = "project_log.html")]
struct ProjectLogPage<'a> {
    name: &'a str,
    log: String,
}

/// `GET /projects/{name}/logs`
pub async fn logs(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
) -> PageResult {
    let log = format!("project:{}", app.state.control()?.project(&name)?.summary.name);
    let body = render(&ProjectLogPage { name: &name, log: merged_log::show(&app, &session, &log).await });
    app.page(&session, &PageContent { title: format!("{name}: logs"), menu: "/projects", body, log, is_still: false })
}

/// `POST /projects/{name}/{verb}`: `up`, `down`, `start`, `stop` and `rollback`.
pub async fn change(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path((name, verb)): Path<(String, String)>,
    planned: Option<Extension<Arc<UpRequest>>>,
    query: PageQuery,
    form: String,
) -> PageResult {
    let form = PageQuery::from_form(&form);
    let body = match verb.as_str() {
        "up" => planned.map(|Extension(request)| serde_json::json!(*request)),
        "down" if !form.text("volumes").is_empty() => Some(serde_json::json!({ "volumes": true })),
        "rollback" => {
            let revision = query.text("revision").parse().map_err(|_| ApiError::bad_request("invalid revision"))?;
            Some(serde_json::json!(RollbackOptions { revision: Some(revision), wait: false }))
        }
        _ => None,
    };
    operate(&app, &session, &name, app.origin(&name).unwrap_or_default(), &verb, body).await?;
    redirect_to(&format!("/projects/{}", url_encode(&name)))
}

/// Begins an operation on a project, whose page shows the progress.
pub(super) async fn operate(
    app: &DashboardApp,
    session: &Arc<BrowserSession>,
    name: &str,
    origin: ProjectSource,
    verb: &str,
    body: Option<serde_json::Value>,
) -> Result<(), ApiError> {
    let (doing, done) = match verb {
        "up" => ("Bringing up", "up"),
        "down" => ("Taking down", "down"),
        "start" => ("Starting", "started"),
        "stop" => ("Stopping", "stopped"),
        "rollback" => ("Rolling back", "rolled back"),
        _ => return Err(ApiError::not_found(format!("unknown action {verb:?}"))),
    };
    let title = format!("{doing} {name}");
    app.works.begin(name, &title, origin)?;
    let words = OperationLabels {
        doing: title,
        done: format!("Project {name} is {done}"),
        to_do: format!("{verb} project {name}"),
    };
    let path = format!("/hoist/v1/projects/{}/{verb}", url_encode(name));
    let (here, peer, project) = (app.clone(), session.peer.clone(), name.to_owned());
    let work = async move {
        let result = follow(&here, peer, &path, body, &project).await;
        here.works.end(&project);
        result
    };
    app.change(session, words, work).await;
    Ok(())
}

/// Applies a change and records its progress.
pub(super) async fn follow(
    app: &DashboardApp,
    peer: hoist_api::client_identity::ClientIdentity,
    path: &str,
    body: Option<serde_json::Value>,
    project: &str,
) -> Result<(), ApiError> {
    let answer = app.api.send(peer, Method::POST, path, body.as_ref()).await?;
    let mut parts = answer.into_body().into_data_stream();
    let mut rest = Vec::new();
    while let Some(part) = parts.next().await {
        let part = part.map_err(|error| ApiError::unavailable(format!("the response was interrupted: {error}")))?;
        rest.extend_from_slice(&part);
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = rest.drain(..=end).collect();
            // Newer managers may send events that this node does not recognise.
            let Ok(event) = json::from_slice::<ProjectEvent>(&line) else { continue };
            app.works.note(project, &event);
            app.changes.notify();
            match event {
                ProjectEvent::Done => return Ok(()),
                ProjectEvent::Error { message, .. } => return Err(ApiError::conflict(message)),
                _ => {}
            }
        }
    }
    Err(ApiError::unavailable("the response was interrupted"))
}
