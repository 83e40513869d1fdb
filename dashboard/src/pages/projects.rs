//! `GET /projects`: compose projects, and those that were taken down here.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{Extension, extract::State as With};

use super::containers::List;
use crate::{
    app::App,
    frame::{Page, Shown, render},
    session::Session,
    table::{Button, Cell, Column, Row, Table, Tone, column},
    wish::Wish,
};

const COLUMNS: &[Column] =
    &[column("State", "short"), column("Name", ""), column("Containers", "wide"), column("Files", "wider")];

/// Returns `5 running, 1 exited`.
fn numbers(states: &BTreeMap<String, u32>) -> String {
    let mut states: Vec<_> = states.iter().collect();
    states.sort_by_key(|(_, number)| std::cmp::Reverse(**number));
    states.iter().map(|(state, number)| format!("{number} {state}")).collect::<Vec<_>>().join(", ")
}

pub async fn show(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Shown {
    let projects = app.state.control()?.projects();
    let known: BTreeSet<&str> = projects.iter().map(|project| project.name.as_str()).collect();
    let name = |name: &str| Cell::link(name, format!("/projects/{name}"));
    let mut rows = Vec::new();
    for project in &projects {
        let number = |state: &str| project.states.get(state).copied().unwrap_or(0);
        let all: u32 = project.states.values().sum();
        let (tone, state) = match (number("unhealthy"), number("running")) {
            (1.., _) => (Tone::Bad, "unhealthy"),
            (_, 0) => (Tone::Idle, "stopped"),
            (_, running) if running == all => (Tone::Good, "running"),
            _ => (Tone::Warn, "partly running"),
        };
        let files = project.config_files.join(", ");
        rows.push(Row {
            cells: vec![Cell::state(tone, state), name(&project.name), numbers(&project.states).into(), files.into()],
            buttons: Vec::new(),
        });
    }
    for gone in app.works.projects().iter().filter(|project| !known.contains(project.as_str())) {
        let files = app.works.of(gone).map(|work| work.origin.files.join(", ")).unwrap_or_default();
        let up = Button { text: "Up", to: gone.clone(), path: format!("/projects/{gone}/up") };
        let cells = vec![Cell::state(Tone::Idle, "down"), name(gone), Cell::default(), files.into()];
        rows.push(Row { cells, buttons: vec![up] });
    }
    let empty = "There are no projects. \"hoist up\" brings up the compose file of a directory.";
    let table = Table { noun: "project", columns: COLUMNS, rows, empty }.show(&wish);
    let body = render(&List { title: "Projects", about: "", choices: Vec::new(), table });
    app.page(&session, &Page { title: "Projects".into(), menu: "/projects", body, ..Page::default() })
}
