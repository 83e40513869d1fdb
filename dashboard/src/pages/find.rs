//! `GET /find?q=…`: one field for names, images and ids of everything.

use std::sync::Arc;

use axum::{Extension, extract::State as With};
use hoist_proto::spec::Caller;

use super::containers::List;
use crate::{
    app::App,
    data::{containers, services},
    frame::{Page, Shown, go, render},
    session::Session,
    table::{Cell, Column, Row, Table, column},
    text::count,
    wish::Wish,
};

const COLUMNS: &[Column] = &[column("Kind", ""), column("Name", ""), column("Details", "wide")];
/// Shorter beginnings of ids would match too much.
const ID: usize = 4;

pub async fn find(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Shown {
    let words = wish.text("q").to_lowercase();
    if words.is_empty() {
        return go("/containers");
    }
    // The kind, the name, its page, details, and other words that find it.
    let mut all: Vec<(&str, String, String, String, String)> = Vec::new();
    for one in containers::all(&app).await {
        if one.is_past && !(words.len() >= ID && one.id.starts_with(&words)) {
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
        for job in control.jobs(&Caller::default()) {
            let label = job.label();
            all.push(("job", format!("{label} {}", job.spec.name), format!("/jobs/{label}"), job.user.clone(), label));
        }
    }
    // A complete name or the beginning of an id leads there at once.
    let is_id = words.len() >= ID && words.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_it = |(_, name, path, _, other): &&(&str, String, String, String, String)| {
        let id = path.rsplit('/').next().unwrap_or_default();
        let named = |id: &str| !id.is_empty() && (id.starts_with(&words) || words.starts_with(id) && id.len() >= 12);
        name.to_lowercase() == words || *other == words || is_id && (named(id) || named(other))
    };
    let exact: Vec<_> = all.iter().filter(is_it).collect();
    if let [(_, _, path, _, _)] = exact.as_slice() {
        return go(path);
    }
    let fits = |text: &str| text.to_lowercase().contains(&words);
    let found = all
        .iter()
        .filter(|(_, name, path, details, other)| fits(name) || fits(details) || path.ends_with(&words) || fits(other));
    let rows: Vec<Row> = found
        .map(|(kind, name, path, details, _)| Row {
            cells: vec![(*kind).into(), Cell::link(name, path), details.as_str().into()],
            buttons: Vec::new(),
        })
        .collect();
    let about = format!("{} for “{}”", count(rows.len(), "result"), wish.text("q"));
    let empty = "Nothing has this name, image or id. Texts in logs are found on the page Logs.";
    let table = Table { noun: "result", columns: COLUMNS, rows, empty }.plain();
    let body = render(&List { title: "Find", about: &about, choices: Vec::new(), table });
    app.page(&session, &Page { title: "Find".into(), menu: "", body, ..Page::default() })
}
