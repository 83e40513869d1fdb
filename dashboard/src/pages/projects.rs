//! `GET /projects`: compose projects, and those that were taken down here.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{Extension, extract::State as With};
use hoist_proto::spec::{Service, Task};

use super::containers::FilteredListPage;
use crate::{
    app::DashboardApp,
    data::services,
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{ActionButton, DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
};

const PROJECT_COLUMNS: &[TableColumn] =
    &[column("State", "short"), column("Name", ""), column("Containers", "wide"), column("Files", "wider")];

/// Returns `5 running, 1 exited`.
fn numbers(states: &BTreeMap<String, u32>) -> String {
    let mut states: Vec<_> = states.iter().collect();
    states.sort_by_key(|(_, number)| std::cmp::Reverse(**number));
    states.iter().map(|(state, number)| format!("{number} {state}")).collect::<Vec<_>>().join(", ")
}

pub async fn show(
    With(app): With<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    let projects = app.state.control()?.projects();
    let known: BTreeSet<&str> = projects.iter().map(|project| project.name.as_str()).collect();
    let name = |name: &str| TableCell::link(name, format!("/projects/{name}"));
    let is_failing = |(service, tasks): &(Arc<Service>, Vec<Arc<Task>>)| {
        services::state(service, tasks, app.state.now()).0 == StatusTone::Bad
    };
    let failing = services::all(&app).into_iter().filter(is_failing);
    let failing: BTreeSet<String> =
        failing.filter_map(|(service, _)| Some(service.spec.compose.as_ref()?.project.clone())).collect();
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
        let files = project.config_files.join(", ");
        rows.push(TableRow {
            cells: vec![
                TableCell::state(tone, state),
                name(&project.name),
                numbers(&project.states).into(),
                files.into(),
            ],
            buttons: Vec::new(),
        });
    }
    for gone in app.works.projects().iter().filter(|project| !known.contains(project.as_str())) {
        let files = app.works.of(gone).map(|work| work.origin.files.join(", ")).unwrap_or_default();
        let up = ActionButton { text: "Up", to: gone.clone(), path: format!("/projects/{gone}/up") };
        let cells = vec![TableCell::state(StatusTone::Idle, "down"), name(gone), TableCell::default(), files.into()];
        rows.push(TableRow { cells, buttons: vec![up] });
    }
    let empty = "There are no projects. \"hoist up\" starts the compose file in the current directory.";
    let table = DataTable { noun: "project", columns: PROJECT_COLUMNS, rows, empty }.show(&wish);
    let body = render(&FilteredListPage { title: "Projects", about: "", choices: Vec::new(), table });
    app.page(&session, &PageContent { title: "Projects".into(), menu: "/projects", body, ..PageContent::default() })
}
