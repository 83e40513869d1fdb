//! Terminals in containers. Without scripts, lines are typed into a form.

use std::sync::Arc;

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State},
};
use hoist_api::{dto::container::ContainerInspectResponse, error::ApiError};
use hoist_engine::EventActor;

use crate::{
    api::url_encode,
    app::DashboardApp,
    frame::{PageContent, PageResult, redirect_to, render},
    list_query::PageQuery,
    session::BrowserSession,
    terminal::WebTerminal,
};

/// How long a form waits for the process's output after sending a line.
const OUTPUT_WAIT: std::time::Duration = std::time::Duration::from_millis(300);

#[derive(Template)]
#[template(path = "terminal.html")]
struct TerminalPage {
    id: String,
    name: String,
    container: String,
    text: String,
    ticket: String,
    is_ended: bool,
}

/// `POST /containers/{id}/terminal`
pub async fn open(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(id): Path<String>,
) -> PageResult {
    let found: ContainerInspectResponse =
        app.api.get(session.peer.clone(), &format!("/containers/{}/json", url_encode(&id))).await?;
    let name = found.name.trim_start_matches('/').to_owned();
    let terminal = app.terminals.open(&app, &session, &found.id, &name).await?;
    let attributes = [
        ("name".to_owned(), name),
        ("image".to_owned(), found.config.image),
        ("hoist.dashboard".to_owned(), format!("by {}", session.name())),
    ];
    let actor = EventActor { id: found.id, attributes: attributes.into() };
    app.state.engine.events().publish("container", "terminal", actor);
    // Wait for the shell's first prompt.
    tokio::time::sleep(OUTPUT_WAIT / 3).await;
    redirect_to(&format!("/terminals/{}", terminal.id))
}

fn find(app: &DashboardApp, session: &BrowserSession, id: &str) -> Result<Arc<WebTerminal>, ApiError> {
    app.terminals.find(id, session).ok_or_else(|| ApiError::not_found("this terminal is closed"))
}

/// `GET /terminals/{id}`
pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(id): Path<String>,
) -> PageResult {
    let terminal = find(&app, &session, &id)?;
    let body = render(&TerminalPage {
        id,
        name: terminal.name.clone(),
        container: format!("/containers/{}", terminal.container.get(..12).unwrap_or(&terminal.container)),
        text: terminal.text(),
        ticket: terminal.ticket(),
        is_ended: terminal.is_ended(),
    });
    let title = format!("{}: terminal", terminal.name);
    app.page(&session, &PageContent { title, menu: "/containers", body, ..PageContent::default() })
}

/// `POST /terminals/{id}/type`: a line from a browser without scripts.
pub async fn type_in(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(id): Path<String>,
    form: String,
) -> PageResult {
    let terminal = find(&app, &session, &id)?;
    let line = PageQuery::from_form(&form).exact("line").to_owned();
    terminal.send_input(format!("{line}\r").into_bytes()).await;
    tokio::time::sleep(OUTPUT_WAIT).await;
    redirect_to(&format!("/terminals/{id}"))
}
