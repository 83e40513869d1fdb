//! `POST /containers/{id}/{verb}`: starts, stops and removes containers on any node.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Path, State as With},
    http::{HeaderMap, Method, header},
};
use hoist_api::{dto::container::ContainerInspectResponse, error::ApiError};

use crate::{
    api::url_encode,
    app::DashboardApp,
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

/// Returns the path of the page from which a form was sent.
pub fn origin_page<'a>(headers: &'a HeaderMap, otherwise: &'a str) -> &'a str {
    let referer = headers.get(header::REFERER).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let path = referer.split_once("://").and_then(|(_, rest)| Some(&rest[rest.find('/')?..]));
    path.filter(|path| !path.starts_with("//")).unwrap_or(otherwise)
}

pub async fn container(
    With(app): With<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path((id, verb)): Path<(String, String)>,
    headers: HeaderMap,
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
    if *verb == "remove" {
        redirect_to("/containers")
    } else {
        redirect_to(origin_page(&headers, &format!("/containers/{id}")))
    }
}
