//! The pages that members may open. All others are for admins, so a new page is closed until it is listed here.

use axum::{
    RequestExt,
    extract::{MatchedPath, RawPathParams, Request},
    http::StatusCode,
};
use hoist_api::{
    access::{project_of_container, record_refusal},
    client_identity::ClientIdentity,
    error::ApiError,
};
use hoist_proto::spec::{
    ProjectRole::{self, Deploy, View},
    UserRights,
};

use self::Subject::{Container, Filtered, NewProject, Project, Service, Terminal};
use crate::{app::DashboardApp, guard::is_read, session::BrowserSession};

/// What determines the project that a page is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Subject {
    /// There is none: the page leaves out the projects that the user may not view.
    Filtered,
    /// The name in the form, which the page's handler checks.
    NewProject,
    /// The name in the path.
    Project,
    /// The owner of the object in the path.
    Container,
    Service,
    Terminal,
}

/// The route, its subject, and the role that may read it. Every other method needs `deploy`.
const MEMBER_PAGES: &[(&str, Subject, ProjectRole)] = &[
    ("/", Filtered, View),
    ("/leave", Filtered, View),
    ("/live", Filtered, View),
    ("/logs", Filtered, View),
    ("/timeline", Filtered, View),
    ("/projects", Filtered, View),
    ("/new-project", NewProject, Deploy),
    ("/projects/{name}", Project, View),
    ("/projects/{name}/data", Project, View),
    ("/projects/{name}/history", Project, View),
    ("/projects/{name}/logs", Project, View),
    ("/projects/{name}/changes", Project, Deploy),
    ("/projects/{name}/files", Project, Deploy),
    ("/projects/{name}/{verb}", Project, Deploy),
    ("/containers/{id}", Container, View),
    ("/containers/{id}/settings", Container, View),
    ("/containers/{id}/log.txt", Container, View),
    ("/containers/{id}/terminal", Container, Deploy),
    ("/containers/{id}/{verb}", Container, Deploy),
    ("/services/{id}", Service, View),
    ("/services/{id}/logs", Service, View),
    ("/services/{id}/{verb}", Service, Deploy),
    ("/terminals/{id}", Terminal, Deploy),
    ("/terminals/{id}/type", Terminal, Deploy),
    ("/terminals/{id}/socket", Terminal, Deploy),
];

fn find(route: &str) -> Option<(Subject, ProjectRole)> {
    MEMBER_PAGES.iter().find(|(path, ..)| *path == route).map(|(_, subject, role)| (*subject, *role))
}

pub fn is_open_to_members(route: &str) -> bool {
    find(route).is_some()
}

/// Checks a member's request, and returns the project that it is about. Refusals are recorded.
pub(super) async fn authorize(
    app: &DashboardApp,
    session: &BrowserSession,
    peer: &ClientIdentity,
    rights: &UserRights,
    request: &mut Request,
) -> Result<Option<String>, ApiError> {
    let parameters = request.extract_parts::<RawPathParams>().await.ok();
    let name = parameters.as_ref().and_then(|all| all.iter().next()).map_or("", |(_, name)| name);

    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let record = |why: &str| record_refusal(&app.state, peer, &method, &path, why);
    let forbid = |why: String| {
        record(&why);
        Err(ApiError::new(StatusCode::FORBIDDEN, why))
    };

    let route = request.extensions().get::<MatchedPath>();
    let route = route.ok_or_else(|| ApiError::not_found("The dashboard has no such page."))?;
    let Some((subject, role)) = find(route.as_str()) else {
        return forbid(format!("this page needs an admin, and {} only has rights in projects", rights.user));
    };
    let role = if is_read(request) { role } else { Deploy };

    let (owner, missing) = match subject {
        Filtered => return Ok(None),
        NewProject if rights.projects.values().any(|grant| grant.role >= role) => return Ok(None),
        NewProject => return forbid(format!("{} may not deploy any project", rights.user)),
        Project => (Some(name.to_owned()), format!("no such project: {name}")),
        Container => {
            let found = project_of_container(&app.state, name).await;
            (found.map(|(_, project)| project), format!("No such container: {name}"))
        }
        Service => {
            let found = app.state.control()?.service(name).ok();
            let origin = found.as_ref().and_then(|service| service.spec.compose.as_ref());
            (origin.map(|origin| origin.project.clone()), format!("service {name} not found"))
        }
        Terminal => {
            let found = app.terminals.find(name, session);
            (found.and_then(|terminal| terminal.project()), "this terminal is closed".to_owned())
        }
    };

    // What the user may not view looks like what does not exist.
    let Some(project) = owner else { return Err(ApiError::not_found(missing)) };
    if !rights.may(View, &project) {
        record(&rights.refusal(View, &project));
        return Err(ApiError::not_found(missing));
    }

    match rights.may(role, &project) {
        true => Ok(Some(project)),
        false if session.may_act() => forbid(rights.refusal(role, &project)),
        false => forbid(format!("{} has the dashboard's role look, which is read-only", rights.user)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A router cannot list its routes.
    fn routes() -> Vec<&'static str> {
        let calls = include_str!("../routes.rs").split(".route(").skip(1);
        calls.filter_map(|call| call.split('"').nth(1)).collect()
    }

    #[test]
    fn routes_outside_of_projects_are_for_admins() {
        let of_projects = ["/projects", "/new-project", "/containers/{id}", "/services/{id}", "/terminals/{id}"];
        let filtered = ["/", "/leave", "/live", "/logs", "/timeline"];

        assert!(routes().contains(&"/nodes") && !is_open_to_members("/a-later-page"));
        for route in routes() {
            let is_expected = filtered.contains(&route) || of_projects.iter().any(|start| route.starts_with(start));
            assert_eq!(is_open_to_members(route), is_expected, "{route}");
        }
    }

    #[test]
    fn listed_pages_exist_and_check_the_object_in_their_path() {
        for (route, subject, _) in MEMBER_PAGES {
            assert!(routes().contains(route), "{route}");
            assert_eq!(route.contains('{'), !matches!(subject, Filtered | NewProject), "{route}");
        }
    }
}
