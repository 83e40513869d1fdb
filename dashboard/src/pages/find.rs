//! `GET /find?q=…`: searches all objects by name, image and ID.

use std::sync::Arc;

use axum::{Extension, extract::State};
use hoist_engine::FinishedJobs;
use hoist_proto::spec::QueueCaller;

use super::containers::FilteredListPage;
use crate::{
    app::DashboardApp,
    data::{containers, services},
    frame::{PageContent, PageResult, redirect_to, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{DataTable, TableCell, TableColumn, TableRow, column},
    text::count,
};

const SEARCH_RESULT_COLUMNS: &[TableColumn] = &[column("Kind", ""), column("Name", ""), column("Details", "wide")];
/// The minimum length of an ID prefix; shorter prefixes would match too many objects.
const MIN_ID_PREFIX_LENGTH: usize = 4;

pub async fn find(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    let words = wish.text("q").to_lowercase();
    if words.is_empty() {
        return redirect_to("/containers");
    }
    // Each entry has the object's kind, name, page, details and additional search terms.
    let mut all: Vec<(&str, String, String, String, String)> = Vec::new();
    for one in containers::all(&app, FinishedJobs::Include).await {
        if one.is_past && !(words.len() >= MIN_ID_PREFIX_LENGTH && one.id.starts_with(&words)) {
            continue;
        }
        all.push(("container", one.name, one.path, one.image, one.task));
    }
    for (service, _) in services::all(&app) {
        let image = service.spec.task.container.image.clone();
        all.push((
            "service",
            service.spec.name.clone(),
            format!("/services/{}", service.id),
            image,
            service.id.to_string(),
        ));
    }
    if let Some(control) = app.state.member.control() {
        for project in control.projects() {
            let path = format!("/projects/{}", project.name);
            all.push(("project", project.name, path, project.working_dir, String::new()));
        }
        for job in control.jobs(&QueueCaller::default()) {
            let label = job.label();
            all.push(("job", format!("{label} {}", job.spec.name), format!("/jobs/{label}"), job.user.clone(), label));
        }
    }
    // An exact name or an ID prefix redirects straight to the object.
    let is_id = words.len() >= MIN_ID_PREFIX_LENGTH && words.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_it = |(_, name, path, _, other): &&(&str, String, String, String, String)| {
        let id = path.rsplit('/').next().unwrap_or_default();
        let named = |id: &str| !id.is_empty() && (id.starts_with(&words) || words.starts_with(id) && id.len() >= 12);
        name.to_lowercase() == words || *other == words || is_id && (named(id) || named(other))
    };
    let exact: Vec<_> = all.iter().filter(is_it).collect();
    if let [(_, _, path, _, _)] = exact.as_slice() {
        return redirect_to(path);
    }
    let fits = |text: &str| text.to_lowercase().contains(&words);
    let found = all
        .iter()
        .filter(|(_, name, path, details, other)| fits(name) || fits(details) || path.ends_with(&words) || fits(other));
    let rows: Vec<TableRow> = found
        .map(|(kind, name, path, details, _)| TableRow {
            cells: vec![(*kind).into(), TableCell::link(name, path), details.as_str().into()],
            buttons: Vec::new(),
        })
        .collect();
    let about = format!("{} for “{}”", count(rows.len(), "result"), wish.text("q"));
    let empty = "No object matches this name, image or ID. To search logs, use the Logs page.";
    let table = DataTable { noun: "result", columns: SEARCH_RESULT_COLUMNS, rows, empty }.plain();
    let body = render(&FilteredListPage { title: "Find", about: &about, choices: Vec::new(), table });
    app.page(&session, &PageContent { title: "Find".into(), menu: "", body, ..PageContent::default() })
}
