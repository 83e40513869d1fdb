//! The check that every request passes before its route does anything.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use hoist_link::access::{AccessToken, MalformedToken};
use hoist_manager::control::{ControlApi, TokenRefusal};
use hoist_proto::spec::{AccessUser, RunAs, UserKey, UserRights};
use hoist_timeline::Entry;
use tower::ServiceExt;

use super::{
    RequestProject,
    credentials::{self, CredentialError},
    filter,
    limits::Attempt,
    owners::{self, Located},
    refusals,
    revocation::{self, Admission},
    right::{Need, Right, Subject},
    with_rights,
};
use crate::{
    ApiState,
    client_identity::{self, Caller, ClientIdentity},
    error::ApiError,
    proxy::{RouteTarget, forwarding, workers},
    registry,
    route::ApiRoute,
    stream::handle::ConnectionHandle,
};

/// A request's way on, with the router for a request whose path the gate has changed.
struct Passage {
    state: ApiState,
    router: Router,
    next: Next,
}

/// Lets admins and the queue's users pass, and members as far as their rights go.
pub(crate) async fn admit(
    State((state, router)): State<(ApiState, Router)>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_for_registry = registry::is_registry_path(request.uri().path());
    let respond = |error: ApiError| {
        if is_for_registry { registry::RegistryError::from(error).into_response() } else { error.into_response() }
    };

    let peer = match authenticate(&state, &mut request).await {
        Ok(peer) => peer,
        Err(error) => {
            // Nothing more is read from such a client.
            let mut response = respond(error);
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            return response;
        }
    };

    let passage = Passage { state, router, next };
    match peer {
        ClientIdentity::Admin(_) | ClientIdentity::Account(..) => passage.next.run(request).await,
        ClientIdentity::Member(caller, user) => {
            passage.pass_member(caller, user, request).await.unwrap_or_else(respond)
        }
        ClientIdentity::Anonymous { .. } | ClientIdentity::Node => respond(CredentialError::Missing.into()),
    }
}

/// Returns who makes a request, and notes that in it.
async fn authenticate(state: &ApiState, request: &mut Request) -> Result<ClientIdentity, ApiError> {
    let peer = ClientIdentity::of_request(request.extensions(), request.headers());
    if peer.speaks_for_others() {
        return Ok(peer);
    }

    let is_anonymous = matches!(peer, ClientIdentity::Anonymous { .. });
    let (member, token) = match credentials::take_token(request.headers_mut(), is_anonymous) {
        Some(token) => {
            let (member, token) = holder_of(state, &peer, token, request).await?;
            (member, Some(token))
        }
        None if is_anonymous => return Err(CredentialError::Missing.into()),
        None => match member_with_account(state, &peer, workers::route(request)).await {
            Some(member) => (member, None),
            None => return Ok(peer),
        },
    };
    credentials::require_leader(state).await?;

    // Only nodes may set these headers.
    forwarding::strip_node_headers(request.headers_mut());
    if let (Some(connection), ClientIdentity::Member(_, user)) =
        (request.extensions().get::<ConnectionHandle>(), &member)
    {
        revocation::watch(state, connection, Admission { user: user.clone(), token })?;
    }
    request.extensions_mut().insert(member.clone());
    Ok(member)
}

/// Returns the user whose name a token proves. Until that is known, a request costs a hash and a lookup.
fn holder_of<'a>(
    state: &'a ApiState,
    peer: &'a ClientIdentity,
    token: Result<AccessToken, MalformedToken>,
    request: &Request,
) -> impl Future<Output = Result<(ClientIdentity, AccessToken), ApiError>> + use<'a> {
    let refusal = refusals::entry(state, request.method(), request.uri().path());

    async move {
        let address = peer.address();
        let checked = async {
            let token = token?;
            let summary = credentials::check_token(state, &token, !state.access.failures.is_exhausted(address)).await?;
            Ok::<_, CredentialError>((summary, token))
        };
        let (summary, token) = checked.await.map_err(|error| count_failure(state, peer, refusal, error))?;

        let user = credentials::user_named(state, &state.control()?, &summary.user).await;
        let mut caller = Caller::default();
        caller.person = Some(summary.user.into());
        caller.token = Some(summary.id);
        caller.address = address;
        Ok((ClientIdentity::Member(caller, Arc::new(user)), token))
    }
}

fn count_failure(state: &ApiState, peer: &ClientIdentity, refusal: Entry, error: CredentialError) -> ApiError {
    if matches!(error, CredentialError::NoManager) {
        return error.into();
    }

    let mut entry = Entry { user: None, ..peer.sign(refusal) }.because(error.to_string());
    if let CredentialError::Refused(TokenRefusal::Expired(token)) = &error {
        entry.user = Some(token.user.clone());
        entry.token = Some(token.id.to_string());
    }

    match state.access.failures.count(peer.address()) {
        Attempt::Recorded => entry.record(),
        Attempt::Counted => {}
        Attempt::TooMany => {
            return ApiError::new(
                StatusCode::TOO_MANY_REQUESTS,
                format!("{error} (too many such attempts from this address)"),
            );
        }
    }
    error.into()
}

/// Returns the member that a Unix account is on a manager. One to whom the rules give nothing stays the queue's user.
async fn member_with_account(
    state: &ApiState,
    peer: &ClientIdentity,
    route: Option<&ApiRoute>,
) -> Option<ClientIdentity> {
    let ClientIdentity::Account(caller, run_as) = peer else { return None };
    let route = route.filter(|route| !is_only_for_queue(route))?;
    let control = state.member.control()?;
    let access = control.access()?;

    let account = credentials::account(state, &access.rules, UserKey::Uid(run_as.uid)).await?;
    let user = AccessUser { name: account.name, groups: account.groups };
    let has_rights = !access.rules.rights_of(&user).is_empty() && !route.is_handshake();

    let mut caller = caller.clone();
    caller.person = Some(user.name.as_str().into());
    (has_rights || route.path == "/hoist/v1/access").then(|| ClientIdentity::Member(caller, Arc::new(user)))
}

fn is_only_for_queue(route: &ApiRoute) -> bool {
    route.for_workers && !matches!(route.place, RouteTarget::ContainersNode(_))
}

impl Passage {
    async fn pass_member(
        self,
        caller: Caller,
        user: Arc<AccessUser>,
        mut request: Request,
    ) -> Result<Response, ApiError> {
        let state = self.state.clone();
        let control = state.member.control().ok_or(CredentialError::NoManager)?;
        if caller_is_forwarded(&request) {
            // The first manager may know newer rules.
            state.member.caught_up().await;
        }

        let peer = ClientIdentity::Member(caller.clone(), user.clone());
        let rights = Arc::new(control.rights_of(&user));
        let Some(route) = workers::route(&request) else { return Err(ApiError::not_found("page not found")) };

        // An admin with a Unix account has the queue's rights of that account, as anyone does.
        let is_for_job = route.for_workers && request.headers().contains_key(hoist_docker::JOB_CONTAINER_HEADER);
        if rights.is_admin && !(is_for_job && caller.token.is_none()) {
            return Ok(self.pass_admin(&control, caller, &user, request).await);
        }
        if is_for_job || is_only_for_queue(route) {
            let account = self.queue_identity(&control, caller, &user).await;
            let refusal = || {
                ApiError::new(
                    StatusCode::FORBIDDEN,
                    format!("{} has no Unix account on this manager, and cannot use the queue", user.name),
                )
            };
            let account = account.ok_or_else(refusal).inspect_err(|error| {
                peer.sign(refusals::entry(&state, request.method(), request.uri().path()))
                    .because(&error.message)
                    .record();
            })?;
            request.extensions_mut().insert(account);
            return Ok(self.next.run(request).await);
        }

        let mut refusal = peer.sign(refusals::entry(&state, request.method(), request.uri().path()));
        let right = route.right(request.method());
        let control = control.with_rights(Some(rights.clone()));
        let outcome = match authorize(&state, &control, &rights, right, request, &mut refusal).await {
            Ok(located) => self.carry_out(rights, right, located).await,
            Err(error) => Err(error),
        };

        if peer.is_recorded_here() { refusals::follow(refusal, outcome).await } else { outcome }
    }

    async fn pass_admin(
        self,
        control: &ControlApi,
        mut caller: Caller,
        user: &AccessUser,
        mut request: Request,
    ) -> Response {
        let account = self.queue_identity(control, caller.clone(), user).await;
        caller.uid = account.and_then(|account| account.details()?.uid).or(Some(0));
        request.extensions_mut().insert(ClientIdentity::Admin(caller));
        self.next.run(request).await
    }

    /// Returns the Unix account of a member's name, as the queue's user.
    async fn queue_identity(
        &self,
        control: &ControlApi,
        mut caller: Caller,
        user: &AccessUser,
    ) -> Option<ClientIdentity> {
        let access = control.access()?;
        let account = credentials::account(&self.state, &access.rules, UserKey::Name(user.name.clone())).await;
        let account = account.filter(|account| account.uid != 0)?;

        let groups = account.gids.into_iter().filter(|gid| *gid != account.gid).collect();
        caller.uid = Some(account.uid);
        Some(ClientIdentity::Account(
            caller,
            Arc::new(RunAs { uid: account.uid, gid: account.gid, groups, ..RunAs::default() }),
        ))
    }

    async fn carry_out(self, rights: Arc<UserRights>, right: Right, located: Located) -> Result<Response, ApiError> {
        let Located { mut request, project, is_rerouted } = located;
        let creates_exec = request.uri().path().starts_with("/containers/") && request.uri().path().ends_with("/exec");

        // The node of a container may be a worker, which knows no rules.
        if matches!(right.need, Need::Role(_, Subject::Container | Subject::Started | Subject::Inside | Subject::Exec))
        {
            client_identity::mark_authorized(&mut request);
        }
        request.extensions_mut().insert(RequestProject(project.clone().unwrap_or_default()));

        let (router, next) = (self.router, self.next);
        let answer =
            async { if is_rerouted { router.oneshot(request).await.into_response() } else { next.run(request).await } };
        let mut response = with_rights(rights.clone(), answer).await;

        if creates_exec {
            response = self
                .state
                .access
                .execs
                .remember(&rights.user, project.as_deref().unwrap_or_default(), response)
                .await?;
        }
        filter::apply(&self.state, rights, right.filter, project, response).await
    }
}

fn caller_is_forwarded(request: &Request) -> bool {
    matches!(request.extensions().get(), Some(ClientIdentity::Node))
}

/// Checks the right of a request. `refusal` gets its project, once that is known.
async fn authorize(
    state: &ApiState,
    control: &ControlApi,
    rights: &UserRights,
    right: Right,
    request: Request,
    refusal: &mut Entry,
) -> Result<Located, ApiError> {
    let forbid = |why: String| Err(ApiError::new(StatusCode::FORBIDDEN, why));
    let user = &rights.user;

    match right.need {
        Need::Admin => {
            forbid(format!("this needs an admin, and {user} is none; hoist access show tells what you may do"))
        }
        Need::AnyRole(role) if rights.projects.values().all(|grant| grant.role < role) => {
            forbid(format!("the access rules do not let {user} {role} any project"))
        }
        Need::Name | Need::AnyRole(_) => Ok(Located::as_it_is(request, None)),
        Need::Role(role, subject) => owners::locate(state, control, rights, (role, subject), request, refusal).await,
    }
}
