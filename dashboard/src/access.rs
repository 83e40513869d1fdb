//! Applies the cluster's access rules to users who sign in with a password.
//!
//! A user whom the rules name is a member, with the rights that they give at the time of each request. [`table`] lists the
//! pages that members may open. Actions go through the API as the member, and are checked there again.

mod table;

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Body, HttpBody},
    extract::{ConnectInfo, Request},
    middleware::Next,
    response::{IntoResponse, Response},
};
use futures_util::StreamExt;
use hoist_api::{
    access::{require_leader, rights, user_named, with_rights, without_output},
    client_identity::ClientIdentity,
    error::ApiError,
    pages::ClientAddress,
};
use hoist_proto::spec::{AccessUser, ProjectRole, UserRights};

pub use self::table::is_open_to_members;
use crate::{
    app::DashboardApp,
    frame::PageError,
    listeners::DashboardEndpoint,
    session::{BrowserSession, Membership},
    users::DashboardRole,
};

/// How often open streams and terminals check their user's rights. Changes of Unix groups cause no event to wait for.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

tokio::task_local! {
    static MAY_ACT: bool;
}

/// Returns whether the user for whom a page is being rendered may change what it shows. Templates show no button otherwise.
pub fn may_act() -> bool {
    MAY_ACT.try_with(|may_act| *may_act).unwrap_or(false)
}

/// Returns whether a page is being rendered for a user who only has rights in projects.
pub fn is_member() -> bool {
    rights().is_some()
}

/// Returns whether a page is being rendered for a member who may see no variables, commands or files on it.
pub fn only_views() -> bool {
    is_member() && !may_act()
}

/// Returns whether the user of the present request has a role in a project.
pub fn may(role: ProjectRole, project: &str) -> bool {
    rights().is_none_or(|rights| rights.may(role, project))
}

/// Returns as much of an error as the user may see. It may quote a health check or a hook, and so a secret.
pub fn visible_error(error: &str) -> String {
    if only_views() { without_output(error) } else { error.to_owned() }
}

/// Answers the request of a user who is signed in, as far as their rights go.
pub async fn admit(door: &DashboardEndpoint, session: Arc<BrowserSession>, request: Request, next: Next) -> Response {
    let answer = match present_rights(&door.app, &session).await {
        Ok(None) => Ok(run(&door.app, session, request, next).await),
        Ok(Some((user, rights))) => admit_member(door, &session, user, rights, request, next).await,
        Err(_) if request.uri().path() == "/leave" => Ok(run(&door.app, session, request, next).await),
        Err(error) => Err(error),
    };
    answer.unwrap_or_else(|error| PageError::from(error).into_response())
}

async fn admit_member(
    door: &DashboardEndpoint,
    session: &BrowserSession,
    user: AccessUser,
    rights: UserRights,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let connection = request.extensions().get::<ConnectInfo<ClientAddress>>();
    let address = connection.map(|ConnectInfo(ClientAddress(peer))| door.client(*peer, request.headers()));
    let peer = ClientIdentity::of_member(user, address);

    let rights = Arc::new(rights);
    let project = table::authorize(&door.app, session, &peer, &rights, &mut request).await?;
    let session = Arc::new(session.for_member(peer, Membership { rights: rights.clone(), project }));
    Ok(with_rights(rights, run(&door.app, session, request, next)).await)
}

async fn run(app: &DashboardApp, session: Arc<BrowserSession>, mut request: Request, next: Next) -> Response {
    request.extensions_mut().insert(session.clone());
    let response = MAY_ACT.scope(session.may_act(), next.run(request)).await;
    if session.user.is_none() || response.body().size_hint().exact().is_some() {
        return response;
    }

    // A stream outlasts the check of its request.
    let app = app.clone();
    let revoked = async move { until_revoked(&app, &session).await };
    response.map(|body| Body::from_stream(body.into_data_stream().take_until(revoked)))
}

/// Returns the rights that a session's user has now; `None` if the access rules do not limit them.
async fn present_rights(
    app: &DashboardApp,
    session: &BrowserSession,
) -> Result<Option<(AccessUser, UserRights)>, ApiError> {
    let Some((name, role)) = &session.user else { return Ok(None) };
    let named = look_up(app, name).await;
    if !app.users.is_member(name) {
        return Ok(None);
    }

    let Some((user, mut rights)) = named else {
        return Err(ApiError::unavailable(format!(
            "the access rules decide what {name} may do, and this node is a worker or is locked; use a manager's dashboard"
        )));
    };
    require_leader(&app.state).await?;

    if *role == DashboardRole::Look {
        rights.projects.values_mut().for_each(|grant| grant.role = ProjectRole::View);
    }
    Ok((!rights.is_admin).then_some((user, rights)))
}

/// Returns what the rules give a user, and marks one to whom they give projects. `None` on a node that is no manager.
async fn look_up(app: &DashboardApp, name: &str) -> Option<(AccessUser, UserRights)> {
    let control = app.state.member.control()?;
    let user = user_named(&app.state, &control, name).await;
    let rights = control.rights_of(&user);

    if !rights.is_admin && !rights.is_empty() {
        app.users.mark_member(name);
    }
    Some((user, rights))
}

/// Marks the users whom the rules name, who may make no request before the rules change again.
pub async fn mark_members(app: &DashboardApp) {
    for user in app.users.list() {
        look_up(app, &user.name).await;
    }
}

/// Completes when the user has lost a right that they had in the request that this session was made for.
pub async fn until_revoked(app: &DashboardApp, session: &BrowserSession) {
    if session.user.is_none() {
        return std::future::pending().await;
    }

    let earlier = session.membership.as_ref().map(|membership| &membership.rights);
    loop {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        if earlier.is_some() && !app.sessions.has(session) {
            return;
        }

        match present_rights(app, session).await {
            Ok(None) => {}
            Ok(Some((_, now))) if earlier.is_some_and(|earlier| !now.has_lost(earlier)) => {}
            _ => return,
        }
    }
}
