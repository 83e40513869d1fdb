//! `GET /projects`: compose projects, and those that were taken down here.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use askama::Template;
use axum::{Extension, extract::State};
use hoist_proto::spec::ProjectRole;

use crate::{
    access,
    app::DashboardApp,
    contact::confirmed,
    data::services,
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{ActionButton, DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
};

const PROJECT_COLUMNS: &[TableColumn] =
    &[column("State", "short"), column("Name", ""), column("Containers", "wide"), column("Files", "wider")];

#[derive(Template)]
#[template(path = "projects.html")]
struct ProjectsPage {
    table: String,
}

/// Returns `5 running, 1 exited`.
fn numbers(states: &BTreeMap<String, u32>) -> String {
    let mut states: Vec<_> = states.iter().collect();
    states.sort_by_key(|(_, number)| std::cmp::Reverse(**number));
    states.iter().map(|(state, number)| format!("{number} {state}")).collect::<Vec<_>>().join(", ")
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    let is_shown = |project: &str| access::may(ProjectRole::View, project);
    let mut projects = app.state.control()?.projects();
    projects.retain(|project| is_shown(&project.name));

    let known: BTreeSet<&str> = projects.iter().map(|project| project.name.as_str()).collect();
    let name = |name: &str| TableCell::link(name, format!("/projects/{name}"));

    let all = services::all(&app);
    let mut failing = BTreeSet::new();
    let mut nodes = BTreeMap::<&String, Vec<_>>::new();
    for (service, tasks) in &all {
        let Some(origin) = &service.spec.compose else { continue };
        nodes.entry(&origin.project).or_default().extend(services::nodes(tasks));
        if services::state(service, tasks, app.state.now()).0 == StatusTone::Bad {
            failing.insert(&origin.project);
        }
    }

    let mut rows = Vec::new();
    for project in &projects {
        let number = |state: &str| project.states.get(state).copied().unwrap_or(0);
        let all: u32 = project.states.values().sum();
        let (tone, state) = match (number("unhealthy"), number("running")) {
            (1.., _) => (StatusTone::Bad, "unhealthy"),
            _ if failing.contains(&project.name) => (StatusTone::Bad, "failing"),
            (_, 0) => (StatusTone::Idle, "stopped"),
            (_, running) if running == all => (StatusTone::Good, "running"),
            _ => (StatusTone::Warn, "partly running"),
        };
        let (tone, state) = confirmed(nodes.remove(&project.name).unwrap_or_default(), (tone, state.to_owned()));
        let containers = if state == "unknown" { String::new() } else { numbers(&project.states) };
        let files = app.origin(&project.name).map(|origin| origin.describe()).unwrap_or_default();
        rows.push(TableRow {
            cells: vec![TableCell::state(tone, state), name(&project.name), containers.into(), files.into()],
            buttons: Vec::new(),
        });
    }
    for gone in app.works.projects().iter().filter(|project| is_shown(project) && !known.contains(project.as_str())) {
        let files = app.works.of(gone).map(|work| work.origin.describe()).unwrap_or_default();
        let up = ActionButton { text: "Up", to: gone.clone(), path: format!("/projects/{gone}/up") };
        let cells = vec![TableCell::state(StatusTone::Idle, "down"), name(gone), TableCell::default(), files.into()];
        rows.push(TableRow { cells, buttons: Vec::from_iter(access::may(ProjectRole::Deploy, gone).then_some(up)) });
    }

    let empty = if access::is_member() {
        "There are no projects that you may view. An admin can add you to one in the access rules."
    } else {
        "There are no projects. \"hoist up\" starts the compose file in the current directory."
    };
    let table = DataTable { noun: "project", columns: PROJECT_COLUMNS, rows, empty }.show(&wish);
    let body = render(&ProjectsPage { table });
    app.page(&session, &PageContent { title: "Projects".into(), menu: "/projects", body, ..PageContent::default() })
}
