//! `POST /containers/{id}/{verb}`: starts, stops and removes containers on any node.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Path, State},
    http::Method,
};
use hoist_api::{dto::container::ContainerInspectResponse, error::ApiError};

use crate::{
    access,
    api::url_encode,
    app::DashboardApp,
    confirm::ReturnPath,
    frame::{PageResult, redirect_to},
    session::BrowserSession,
    work::OperationLabels,
};

/// The verb in the path, and its forms in sentences.
const CONTAINER_ACTIONS: [(&str, &str, &str); 7] = [
    ("start", "Starting", "Started"),
    ("stop", "Stopping", "Stopped"),
    ("restart", "Restarting", "Restarted"),
    ("pause", "Pausing", "Paused"),
    ("unpause", "Resuming", "Resumed"),
    ("kill", "Killing", "Killed"),
    ("remove", "Removing", "Removed"),
];

pub async fn container(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path((id, verb)): Path<(String, String)>,
    Extension(ReturnPath(back)): Extension<ReturnPath>,
) -> PageResult {
    let Some((verb, doing, done)) = CONTAINER_ACTIONS.iter().find(|(known, _, _)| *known == verb) else {
        return Err(ApiError::not_found(format!("unknown action {verb:?}")).into());
    };
    let found: ContainerInspectResponse =
        app.api.get(session.peer.clone(), &format!("/containers/{}/json", url_encode(&id))).await?;
    let name = found.name.trim_start_matches('/');
    let (method, path) = match *verb {
        "remove" => (Method::DELETE, format!("/containers/{}?force=1&v=1", found.id)),
        verb => (Method::POST, format!("/containers/{}/{verb}", found.id)),
    };
    let words = OperationLabels {
        doing: format!("{doing} {name}"),
        done: format!("{done} {name}"),
        to_do: format!("{} {name}", if *verb == "unpause" { "resume" } else { verb }),
    };
    let (api, peer) = (app.clone(), session.peer.clone());
    app.change(&session, words, async move { api.api.call(peer, method, &path, None).await.map(drop) }).await;
    // A removed container no longer has a page.
    let list = if access::is_member() { "/projects" } else { "/containers" };
    redirect_to(if *verb == "remove" { list } else { &back })
}
