//! `/services` and `/tasks`: services, the tasks of one, and why a task is where it is, or why it waits.

use std::sync::Arc;

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State as With},
};
use hoist_proto::spec::Task;

use super::containers::List;
use crate::{
    app::App,
    data::{
        containers::{elsewhere, image, node_names, task_state},
        services,
    },
    frame::{Page, Shown, render},
    session::Session,
    table::{Cell, Column, Row, Table, column},
    text::{age, count, plain},
    wish::Wish,
};

pub const TASKS: &[Column] = &[
    column("State", "short"),
    column("Task", ""),
    column("Since", "wide short"),
    column("Node", "wide short"),
    column("Image", "wider short"),
];

pub async fn list(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Shown {
    let rows = services::all(&app).iter().map(|(service, tasks)| services::row(service, tasks)).collect();
    let empty =
        "There are no services. \"hoist up\" makes those of a compose file, \"hoist service create\" a single one.";
    let table = Table { noun: "service", columns: services::COLUMNS, rows, empty }.show(&wish);
    let body = render(&List { title: "Services", about: "", choices: Vec::new(), table });
    app.page(&session, &Page { title: "Services".into(), menu: "/services", body, ..Page::default() })
}

/// `GET /services/{id}`: its tasks, those that failed before included.
pub async fn show(
    With(app): With<App>,
    Extension(session): Extension<Arc<Session>>,
    Path(id): Path<String>,
    wish: Wish,
) -> Shown {
    let control = app.state.control()?;
    let service = control.service(&id)?;
    let mut tasks = control.tasks_of(&service.id);
    tasks.sort_by(|a, b| (a.slot, b.meta.created).cmp(&(b.slot, a.meta.created)));
    let (_, word, why) = services::state(&service, &tasks);
    let about = if why.is_empty() { word } else { format!("{word}: {why}") };
    let table = Table { noun: "task", columns: TASKS, rows: rows(&app, &tasks), empty: "It has no tasks." }.show(&wish);
    let title = service.spec.name.clone();
    let body = render(&List { title: &title, about: &about, choices: Vec::new(), table });
    app.page(&session, &Page { title, menu: "/services", body, ..Page::default() })
}

/// Returns a row for each task.
pub fn rows(app: &App, tasks: &[Arc<Task>]) -> Vec<Row> {
    let (nodes, now) = (node_names(app), app.state.now());
    let row = |task: &Arc<Task>| {
        let one = elsewhere(task, &nodes, now);
        let (tone, state) = task_state(task);
        let why = plain(task.status.error.as_deref().unwrap_or(task.status.message.as_str()));
        let why = if why == state { String::new() } else { why };
        Row {
            cells: vec![
                Cell::state(tone, state),
                Cell::link(one.name, one.path).below(why),
                Cell::number(age(task.status.at, now), -(task.status.at.as_second() as f64)),
                one.node.into(),
                image(&one.image),
            ],
            buttons: Vec::new(),
        }
    };
    tasks.iter().map(row).collect()
}

#[derive(Template)]
#[template(path = "task.html")]
struct Explained {
    name: String,
    state: String,
    class: &'static str,
    message: String,
    /// The page of its container.
    container: String,
    node: String,
    home: String,
    /// Nodes that would do, and conditions that others do not meet.
    suitable: Vec<String>,
    refused: Vec<(String, String)>,
}

/// `GET /tasks/{id}`: what `hoist explain` says.
pub async fn task(With(app): With<App>, Extension(session): Extension<Arc<Session>>, Path(id): Path<String>) -> Shown {
    let (task, explanation, home) = app.state.control()?.explain(&id)?;
    let one = elsewhere(&task, &node_names(&app), app.state.now());
    let suitable = explanation
        .suitable
        .iter()
        .map(|node| format!("{}, with {}", node.hostname, count(node.tasks as usize, "task")));
    let refused = explanation.refused.iter().map(|refusal| (refusal.reason.clone(), refusal.nodes.join(", ")));
    let (tone, state) = task_state(&task);
    let body = render(&Explained {
        name: one.name.clone(),
        state,
        class: tone.class(),
        message: plain(task.status.error.as_deref().unwrap_or(task.status.message.as_str())),
        container: if one.is_made { one.path } else { String::new() },
        node: one.node,
        home: home.unwrap_or_default(),
        suitable: suitable.collect(),
        refused: refused.collect(),
    });
    app.page(&session, &Page { title: one.name, menu: "/services", body, ..Page::default() })
}
