//! Signing in, with a link or a password, and signing out.

use std::sync::Arc;

use askama::Template;
use axum::{
    Extension,
    extract::ConnectInfo,
    http::{HeaderMap, StatusCode, header},
    response::{Html, IntoResponse, Response},
};
use hoist_api::pages::ClientAddress;

use crate::{
    frame::{forwarding_page, message_page, render},
    list_query::PageQuery,
    listeners::DashboardEndpoint,
    session::{BrowserSession, SESSION_TTL},
    sign_in_limit::TooManyAttempts,
};

#[derive(Template)]
#[template(path = "enter.html")]
struct SignInPage<'a> {
    problem: &'a str,
}

/// Returns the page that asks for a password.
pub fn ask(problem: &str) -> (StatusCode, Html<String>) {
    (StatusCode::UNAUTHORIZED, Html(render(&SignInPage { problem })))
}

fn welcome(door: &DashboardEndpoint, secret: &str) -> Response {
    let cookie = door.cookie(secret, SESSION_TTL.as_secs());
    ([(header::SET_COOKIE, cookie)], forwarding_page("Signed in", "Opening the overview.", "/")).into_response()
}

/// `GET /enter?token=…`: the link that `hoist dashboard` prints.
pub async fn by_link(Extension(door): Extension<DashboardEndpoint>, wish: PageQuery) -> Response {
    if door.is_public {
        return ask("").into_response();
    }
    match door.app.sessions.redeem_token(wish.text("token")) {
        Some(secret) => welcome(&door, &secret),
        None => {
            let text = "A link signs in one browser, once and within a minute. Run \"hoist dashboard\" for a new one.";
            (StatusCode::FORBIDDEN, message_page("This link is no longer valid", text)).into_response()
        }
    }
}

/// `POST /enter`: a name and a password, from another machine.
pub async fn by_password(
    Extension(door): Extension<DashboardEndpoint>,
    ConnectInfo(ClientAddress(peer)): ConnectInfo<ClientAddress>,
    headers: HeaderMap,
    form: String,
) -> Response {
    let form = PageQuery::from_form(&form);
    let name = form.text("name");
    // On this machine, users sign in with links.
    if !door.is_public {
        return StatusCode::METHOD_NOT_ALLOWED.into_response();
    }
    let (users, user, password) = (door.app.users.clone(), name.to_owned(), form.exact("password").to_owned());
    match door
        .app
        .sign_ins
        .attempt(door.client(peer, &headers), async move { users.check(&user, &password).await })
        .await
    {
        Ok(Some(role)) => welcome(&door, &door.app.sessions.begin(door.peer.clone(), Some((name.to_owned(), role)))),
        Ok(None) => ask("Incorrect name or password.").into_response(),
        Err(TooManyAttempts) => {
            (StatusCode::TOO_MANY_REQUESTS, ask("Too many attempts from your address; try again.").1).into_response()
        }
    }
}

/// `POST /leave`
pub async fn leave(
    Extension(door): Extension<DashboardEndpoint>,
    Extension(session): Extension<Arc<BrowserSession>>,
) -> Response {
    door.app.sessions.end_session(&session);
    let text = if door.is_public { "" } else { "Run \"hoist dashboard\" to sign in again." };
    ([(header::SET_COOKIE, door.cookie("", 0))], message_page("Signed out", text)).into_response()
}

pub async fn missing() -> Response {
    (StatusCode::NOT_FOUND, message_page("Not found", "The dashboard has no such page.")).into_response()
}
