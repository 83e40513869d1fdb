//! `/services` and `/tasks`: services, their tasks, and the reason for a task's placement or for its waiting.

use std::sync::Arc;

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State},
};
use hoist_proto::spec::{Task, TaskExplanation};

use super::containers::FilteredListPage;
use crate::{
    access::visible_error,
    app::DashboardApp,
    data::{
        containers::{image, node_names, remote_task_row, task_state},
        services,
    },
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{DataTable, TableCell, TableColumn, TableRow, column},
    text::{age, count, plain},
};

pub const TASK_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("Task", ""),
    column("Since", "wide short"),
    column("Node", "wide short"),
    column("Image", "wider short"),
];

pub async fn list(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    let rows =
        services::all(&app).iter().map(|(service, tasks)| services::row(service, tasks, app.state.now())).collect();
    let empty = "There are no services. Create them from a compose file with \"hoist up\", or individually with \"hoist service create\".";
    let table = DataTable { noun: "service", columns: services::SERVICE_COLUMNS, rows, empty }.show(&wish);
    let body = render(&FilteredListPage { title: "Services", about: "", choices: Vec::new(), table });
    app.page(&session, &PageContent { title: "Services".into(), menu: "/services", body, ..PageContent::default() })
}

/// Returns a row for each task.
pub fn rows(app: &DashboardApp, tasks: &[Arc<Task>]) -> Vec<TableRow> {
    let (nodes, now) = (node_names(app), app.state.now());
    let row = |task: &Arc<Task>| {
        let one = remote_task_row(task, &nodes, now);
        let (tone, state) = task_state(task);
        let why = plain(&visible_error(task.status.error.as_deref().unwrap_or(task.status.message.as_str())));
        let why = if why == state { String::new() } else { why };
        TableRow {
            cells: vec![
                TableCell::state(tone, state),
                TableCell::link(one.name, one.path).below(why),
                TableCell::number(age(task.status.at, now), -(task.status.at.as_second() as f64)),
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
struct TaskExplanationPage {
    name: String,
    state: String,
    class: &'static str,
    message: String,
    /// The page of the task's container.
    container: String,
    node: String,
    home: String,
    /// The suitable nodes, and the conditions that the others do not meet.
    suitable: Vec<String>,
    refused: Vec<(String, String)>,
}

/// `GET /tasks/{id}`: the result of `hoist explain`.
pub async fn task(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(id): Path<String>,
) -> PageResult {
    let TaskExplanation { task, placement: explanation, home } = app.state.control()?.explain(&id)?;
    let one = remote_task_row(&task, &node_names(&app), app.state.now());
    let suitable = explanation
        .suitable
        .iter()
        .map(|node| format!("{}, with {}", node.hostname, count(node.tasks as usize, "task")));
    let refused = explanation.refused.iter().map(|refusal| (refusal.reason.clone(), refusal.nodes.join(", ")));
    let (tone, state) = task_state(&task);
    let body = render(&TaskExplanationPage {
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
    app.page(&session, &PageContent { title: one.name, menu: "/services", body, ..PageContent::default() })
}
