//! Finds the project that a request is about, and checks the caller's role in it.
//!
//! A request that names a container or a network goes on with its full id. A name could mean another one a moment later.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
};

use axum::{
    RequestExt,
    body::Body,
    extract::{RawPathParams, Request},
    http::{Extensions, StatusCode, header},
    response::Response,
};
use hoist_manager::control::{ControlApi, StartPermission};
use hoist_proto::{
    label,
    spec::{
        ContainerSpec, ProjectGrant, ProjectRole, ResourceKind, ServiceQueueSettings, Task, UserRights,
        repository_project,
    },
};
use hoist_timeline::Entry;
use hoist_toolbox::json;
use hyper::upgrade::OnUpgrade;

use super::right::Subject;
use crate::{
    ApiState, body,
    client_identity::ClientIdentity,
    dto::{exec::ExecBody, session::ExecSessionRequest},
    error::ApiError,
    params::{QUEUED_FLAG, QueryParams},
    proxy::{self, workers},
    version::ApiVersion,
};

/// How many processes are remembered; each only until it is started and has ended.
const MAX_EXECS: usize = 4096;
const MAX_EXEC_ANSWER_BYTES: usize = 64 << 10;

/// A request that its caller may make.
pub(super) struct Located {
    pub request: Request,
    pub project: Option<String>,
    /// Whether its path has changed, so that the parameters which the router has found no longer count.
    pub is_rerouted: bool,
}

impl Located {
    pub(super) fn as_it_is(request: Request, project: Option<String>) -> Self {
        Self { request, project, is_rerouted: false }
    }

    /// Puts an id in the place of the path's parameter.
    fn with_id(mut request: Request, project: String, id: &str) -> Result<Self, ApiError> {
        let path = workers::route(&request).map(|route| route.path.replace("{id}", id)).unwrap_or_default();
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        *request.uri_mut() = format!("{path}{query}").parse().map_err(|_| ApiError::bad_request("invalid path"))?;

        let mut kept = Extensions::new();
        kept.insert(ClientIdentity::of_request(request.extensions(), request.headers()));
        if let Some(version) = request.extensions_mut().remove::<ApiVersion>() {
            kept.insert(version);
        }
        if let Some(upgrade) = request.extensions_mut().remove::<OnUpgrade>() {
            kept.insert(upgrade);
        }
        *request.extensions_mut() = kept;
        Ok(Self { request, project: Some(project), is_rerouted: true })
    }
}

/// One check of a role.
struct RoleCheck<'a> {
    rights: &'a UserRights,
    role: ProjectRole,
    refusal: &'a mut Entry,
}

impl RoleCheck<'_> {
    fn in_project(&mut self, project: &str) -> Result<String, ApiError> {
        self.refusal.project = Some(project.chars().take(100).collect());
        if self.rights.may(self.role, project) {
            Ok(project.to_owned())
        } else {
            Err(forbidden(self.rights.refusal(self.role, project)))
        }
    }

    /// Like [`Self::of_object`]. Whoever may use a volume or a network of others may also see that it exists.
    fn of_shareable(&mut self, name: &str, project: Option<String>, missing: String) -> Result<String, ApiError> {
        let is_listed = |grant: &ProjectGrant| grant.limits.trusted || grant.limits.lists_external(name);
        if self.role == ProjectRole::View && self.rights.projects.values().any(is_listed) {
            return Ok(project.unwrap_or_default());
        }
        self.of_object(project, missing)
    }

    /// What the user may not view looks like what does not exist, but is recorded as a refusal.
    fn of_object(&mut self, project: Option<String>, missing: String) -> Result<String, ApiError> {
        if !self.rights.may_in(ProjectRole::View, project.as_deref()) {
            self.refusal.project = project;
            self.refusal.cause = Some("it belongs to no project of this user".to_owned());
            return Err(ApiError::not_found(missing));
        }
        self.in_project(&project.unwrap_or_default())
    }
}

fn forbidden(why: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, why)
}

pub(super) async fn locate(
    state: &ApiState,
    control: &ControlApi,
    rights: &UserRights,
    (role, subject): (ProjectRole, Subject),
    mut request: Request,
    refusal: &mut Entry,
) -> Result<Located, ApiError> {
    let mut check = RoleCheck { rights, role, refusal };
    let parameters =
        request.extract_parts::<RawPathParams>().await.map_err(|error| ApiError::bad_request(error.body_text()))?;
    let name = parameters.iter().next().map(|(_, name)| name.to_owned()).unwrap_or_default();
    let query = request.extract_parts::<QueryParams>().await?;

    let project = match subject {
        Subject::Project => check.in_project(&name)?,
        Subject::Repository => check.in_project(repository_project(&name))?,
        Subject::Query => check.in_project(query.text("project").ok_or_else(without_project)?)?,
        Subject::Header => {
            let named = request.headers().get(hoist_docker::PROJECT_HEADER).and_then(|value| value.to_str().ok());
            check.in_project(named.ok_or_else(without_project)?)?
        }
        Subject::Exec => {
            let project = state.access.execs.project_of(&name, &rights.user);
            check.of_object(project, format!("No such exec instance: {name}"))?
        }
        Subject::Volume => {
            let missing = format!("get {name}: no such volume");
            if state.engine.volumes().inspect(&name).is_err() {
                return Err(ApiError::not_found(missing));
            }
            check.of_shareable(&name, control.project_owning(ResourceKind::Volume, &name).await, missing)?
        }
        Subject::Network => return locate_network(state, control, check, &name, request).await,
        Subject::Container | Subject::Started | Subject::Inside => {
            if query.raw("checkpoint").or(query.raw("checkpoint-dir")).is_some_and(|value| !value.is_empty()) {
                return Err(forbidden("starting from a checkpoint needs an admin"));
            }
            return locate_container(state, control, check, subject, name, request).await;
        }
    };
    Ok(Located::as_it_is(request, Some(project)))
}

fn without_project() -> ApiError {
    forbidden("outside a project, this needs an admin: use hoist compose, in the project's directory or with -p")
}

async fn locate_network(
    state: &ApiState,
    control: &ControlApi,
    mut check: RoleCheck<'_>,
    name: &str,
    request: Request,
) -> Result<Located, ApiError> {
    let missing = format!("network {name} not found");
    let spanning = control.network(name).ok().filter(|network| network.has_swarm_scope() && state.member.is_active());
    let (id, full_name) = match spanning {
        Some(network) => (network.id.to_string(), network.spec.name.clone()),
        None => {
            let network = state.engine.networks().inspect(name).await.map_err(|_| ApiError::not_found(&missing))?;
            (network.id, network.spec.name)
        }
    };

    let project =
        check.of_shareable(&full_name, control.project_owning(ResourceKind::Network, &full_name).await, missing)?;
    Located::with_id(request, project, &id)
}

struct FoundContainer {
    id: String,
    /// As its user has defined it, without what the node has added.
    spec: ContainerSpec,
    queue: Option<Box<ServiceQueueSettings>>,
}

impl FoundContainer {
    fn of_task(id: String, task: &Task) -> Self {
        Self { id, spec: task.spec.container.clone(), queue: task.spec.queue.clone() }
    }

    /// The labels of the definition count, and not those that the container has from its image.
    fn project(&self) -> Option<String> {
        self.spec.labels.get(label::PROJECT).filter(|_| !self.spec.labels.contains_key(label::JOB)).cloned()
    }
}

async fn find_container(state: &ApiState, control: &ControlApi, name: &str) -> Option<FoundContainer> {
    let Ok(container) = state.engine.inspect(name).await else {
        let task = proxy::remote_task(state, name).await?;
        return Some(FoundContainer::of_task(task.status.container_id.clone()?, &task));
    };

    let id = container.id.to_string();
    let task = container.spec.labels.get(label::TASK).and_then(|task| control.task(task).ok());
    let task = task.filter(|task| task.adopted.is_none() && task.status.container_id.as_ref() == Some(&id));
    Some(match task {
        Some(task) => FoundContainer::of_task(id, &task),
        None => FoundContainer { id, spec: container.spec, queue: None },
    })
}

/// Returns the full id and the project of a container on any node.
#[hoist_toolbox::boxed]
pub async fn project_of_container(state: &ApiState, name: &str) -> Option<(String, String)> {
    let found = find_container(state, &state.member.control()?, name).await?;
    let project = found.project()?;
    Some((found.id, project))
}

async fn locate_container(
    state: &ApiState,
    control: &ControlApi,
    mut check: RoleCheck<'_>,
    subject: Subject,
    mut name: String,
    mut request: Request,
) -> Result<Located, ApiError> {
    // The handlers get the same bytes, or what was read from them here.
    let mut session: Option<ExecSessionRequest> = None;
    let mut is_privileged = false;
    if request.uri().path().ends_with("/exec") {
        let (head, content) = request.into_parts();
        let bytes = body::read(content).await?;
        if name.is_empty() {
            let asked = session.insert(body::parse(&bytes)?);
            (name, is_privileged) = (asked.container.clone(), asked.exec.privileged);
        } else {
            is_privileged = body::parse::<ExecBody>(&bytes)?.privileged;
        }
        request = Request::from_parts(head, bytes.into());
    }

    let missing = format!("No such container: {name}");
    let found = find_container(state, control, &name).await.ok_or_else(|| ApiError::not_found(&missing))?;
    let project = check.of_object(found.project(), missing)?;

    if subject == Subject::Inside
        && let Some(confinement) = control.confinement(&project)?
    {
        if is_privileged {
            return Err(forbidden(confinement.needs_trust("a privileged exec").0));
        }
        control.check_within_rule(&confinement, &found.spec, found.queue.as_deref()).await?;
    }

    if subject == Subject::Started
        && let Some(confinement) = control.confinement(&project)?
        && control.check_start(&confinement, &found.id, &found.spec).await? == StartPermission::WhileRunning
    {
        add_flag(&mut request, QUEUED_FLAG)?;
    }

    let Some(session) = session else { return Located::with_id(request, project, &found.id) };
    let bytes = serde_json::to_vec(&ExecSessionRequest { container: found.id, ..session });
    let bytes = bytes.map_err(|error| ApiError::internal(error.to_string()))?;
    request.headers_mut().remove(header::TRANSFER_ENCODING);
    request.headers_mut().insert(header::CONTENT_LENGTH, bytes.len().into());
    *request.body_mut() = bytes.into();
    Ok(Located::as_it_is(request, Some(project)))
}

/// Adds a parameter to the query, which also reaches a container's node if that is another.
fn add_flag(request: &mut Request, name: &str) -> Result<(), ApiError> {
    let separator = if request.uri().query().is_some() { '&' } else { '?' };
    let uri = format!("{}{separator}{name}=1", request.uri());

    *request.uri_mut() = uri.parse().map_err(|_| ApiError::bad_request("invalid path"))?;
    Ok(())
}

#[derive(Debug)]
struct CreatedExec {
    id: String,
    user: String,
    project: String,
}

/// The processes that members have created through this node. Their ids are no secret: `inspect` shows an admin's too.
#[derive(Debug, Default)]
pub(super) struct ExecCreators(Mutex<VecDeque<CreatedExec>>);

impl ExecCreators {
    /// Notes the process whose id is in a response.
    pub(super) async fn remember(&self, user: &str, project: &str, response: Response) -> Result<Response, ApiError> {
        let (head, content) = response.into_parts();
        let bytes = axum::body::to_bytes(content, MAX_EXEC_ANSWER_BYTES).await;
        let bytes = bytes.map_err(|error| ApiError::unavailable(format!("cannot read the response: {error}")))?;

        let answer: serde_json::Value = json::from_slice(&bytes).unwrap_or_default();
        if let Some(id) = answer["Id"].as_str() {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            all.truncate(MAX_EXECS - 1);
            all.push_front(CreatedExec { id: id.to_owned(), user: user.to_owned(), project: project.to_owned() });
        }
        Ok(Response::from_parts(head, Body::from(bytes)))
    }

    fn project_of(&self, id: &str, user: &str) -> Option<String> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().find(|exec| exec.id == id && exec.user == user).map(|exec| exec.project.clone())
    }
}
