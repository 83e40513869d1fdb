//! No action stops or replaces anything before the user has seen its plan.
//!
//! Every `POST` passes [`require_plan`]. It computes the plan, and lets the request through only if the form has that
//! plan's digest. Otherwise it answers with the plan, so one that has become outdated is shown again. An action that is
//! not listed in [`plan_for`] is refused.

mod objects;
pub mod plan;
pub mod projects;

use std::sync::Arc;

use askama::Template;
use axum::{
    RequestExt,
    body::Body,
    extract::{MatchedPath, RawPathParams, Request, State},
    http::{HeaderMap, Method, header},
    middleware::Next,
};
use hoist_api::error::ApiError;

use self::plan::{ActionPlan, Confirmation};
use crate::{
    app::DashboardApp,
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    session::BrowserSession,
};

/// The largest form of an action.
const MAX_FORM_BYTES: usize = 32 << 10;
/// The fields of forms that say more about an action.
const OPTION_FIELDS: [&str; 3] = ["pull", "replicas", "volumes"];

/// The routes that stop and replace nothing.
const HARMLESS_ROUTES: &[&str] = &[
    "/enter",
    "/leave",
    "/submit",
    "/containers/{id}/terminal",
    "/terminals/{id}/type",
    "/backups/{service}/drill",
    "/notifications/{name}",
    "/images/check",
    "/disk/measure",
];
/// The editor shows its plan above the texts, and checks [`ActionPlan::confirmation`] itself.
const EDITOR_ROUTES: &[&str] = &["/projects/{name}/files", "/new-project"];

/// The page on which an action was begun, for its handler.
#[derive(Clone)]
pub struct ReturnPath(pub String);

/// What a user has asked for.
struct Action {
    /// The first segment of the path: `containers`.
    kind: String,
    name: String,
    /// The last segment of the path, if it follows the name.
    verb: String,
    query: PageQuery,
    form: PageQuery,
}

#[derive(Template)]
#[template(path = "confirm.html")]
struct ConfirmationPage<'a> {
    plan: &'a ActionPlan,
    steps: String,
    action: String,
    fields: Vec<(&'static str, &'a str)>,
    back: &'a str,
}

/// Returns the plan of an action; `None` if it stops and replaces nothing.
async fn plan_for(
    app: &DashboardApp,
    session: &BrowserSession,
    action: &Action,
) -> Result<Option<ActionPlan>, ApiError> {
    let Action { kind, name, verb, query, form } = action;
    let plan = match (kind.as_str(), verb.as_str()) {
        ("containers", "start" | "unpause")
        | ("projects", "start")
        | ("nodes", "active")
        | ("jobs", "hold" | "release" | "resume")
        | ("schedules", "resume") => return Ok(None),

        ("containers", "stop" | "restart" | "pause" | "kill" | "remove") => {
            objects::container(app, session, name, verb).await?
        }
        ("services", "scale") => return objects::scale(app, name, form),
        ("services", "restart") => objects::restart_service(app, name)?,
        ("services", "rollback") => objects::roll_back_service(app, name)?,
        ("projects", "up") => projects::update(app, session, name, !form.text("pull").is_empty()).await?,
        ("projects", "rollback") => projects::rollback(app, session, name, query.text("revision")).await?,
        ("projects", "stop") => projects::stop(app, name)?,
        ("projects", "down") => projects::down(app, name, !form.text("volumes").is_empty())?,
        ("nodes", "drain") => objects::drain(app, name)?,
        ("jobs", "cancel" | "requeue") => objects::job(app, name, verb)?,
        ("schedules", "pause" | "remove") => objects::schedule(app, name, verb)?,
        ("backups", "") => objects::backup(name),
        ("backups", "cancel") => objects::cancel_backup(app, name)?,
        ("disk", "clean") => objects::clean_disk(app, session).await?,
        _ => return Err(ApiError::not_found(format!("unknown action {verb:?}"))),
    };
    Ok(Some(plan))
}

/// Answers a request for an action with its plan, unless the request confirms that plan.
pub async fn require_plan(State(app): State<DashboardApp>, mut request: Request, next: Next) -> PageResult {
    let route = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    if request.method() != Method::POST || HARMLESS_ROUTES.contains(&route) || EDITOR_ROUTES.contains(&route) {
        return Ok(next.run(request).await);
    }

    let session = request.extensions().get::<Arc<BrowserSession>>().cloned();
    let session = session.ok_or_else(|| ApiError::not_found("unknown action"))?;
    let action = read_action(&mut request).await?;
    let back = return_path(request.headers(), &action);

    if let Some(plan) = plan_for(&app, &session, &action).await? {
        let confirmation = plan.confirmation(action.form.text("plan"));
        if confirmation != Confirmation::Given {
            let body = render(&ConfirmationPage {
                plan: &plan,
                steps: plan.render(confirmation),
                action: action.query.with("", ""),
                fields: OPTION_FIELDS.map(|name| (name, action.form.text(name))).into(),
                back: &back,
            });
            return app
                .page(&session, &PageContent { title: plan.title, body, is_still: true, ..PageContent::default() });
        }

        // The files must not be read a second time.
        if let Some(planned) = plan.request {
            request.extensions_mut().insert(planned);
        }
    }

    request.extensions_mut().insert(ReturnPath(back));
    Ok(next.run(request).await)
}

/// Leaves the form in the request, for its handler.
async fn read_action(request: &mut Request) -> Result<Action, ApiError> {
    let bytes = axum::body::to_bytes(std::mem::take(request.body_mut()), MAX_FORM_BYTES).await;
    let bytes = bytes.map_err(|error| ApiError::bad_request(format!("cannot read the form: {error}")))?;
    let form = PageQuery::from_form(&String::from_utf8_lossy(&bytes));
    *request.body_mut() = Body::from(bytes);

    let params = request.extract_parts::<RawPathParams>().await.ok();
    let name = params.as_ref().and_then(|params| params.iter().next()).map(|(_, name)| name.to_owned());
    let mut segments = request.uri().path().split('/').skip(1).map(str::to_owned);
    let kind = segments.next().unwrap_or_default();
    let verb = segments.nth(usize::from(name.is_some())).unwrap_or_default();

    Ok(Action { kind, name: name.unwrap_or_default(), verb, query: PageQuery::of(request.uri()), form })
}

/// Returns the path of the page from which the first form was sent.
fn return_path(headers: &HeaderMap, action: &Action) -> String {
    let referer = headers.get(header::REFERER).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let referring = referer.split_once("://").and_then(|(_, rest)| Some(&rest[rest.find('/')?..]));

    let is_own = |path: &&str| {
        let is_relative = path.strip_prefix('/').is_some_and(|rest| !rest.starts_with(['/', '\\']));
        is_relative && path.bytes().all(|byte| byte.is_ascii_graphic())
    };
    let path = std::iter::once(action.form.text("back")).chain(referring).find(is_own);
    path.map_or_else(|| format!("/{}", action.kind), str::to_owned)
}
