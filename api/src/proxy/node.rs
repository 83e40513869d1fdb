//! Forwards requests about a task's container to the node that runs it, whichever manager receives them.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use axum::{
    body::{Body, Bytes},
    extract::{Request, State},
    http::header,
    middleware::Next,
    response::{IntoResponse, Response},
};
use hoist_proto::{
    id::{NodeId, TaskId},
    spec::Task,
};
use hoist_toolbox::json;
use serde_json::Value;

use super::{ContainerLocator, to_node, was_forwarded};
use crate::{ApiState, error::ApiError};

/// Maximum length of a body that names its container.
const MAX_INSPECTED_BODY_BYTES: usize = 1 << 20;
/// Maximum number of processes on other nodes that are remembered.
const MAX_REMOTE_EXECS: usize = 4096;

/// Maps the execs that this node forwarded to the nodes that run them.
#[derive(Debug, Default)]
pub struct RemoteExecs(Mutex<HashMap<String, NodeId>>);

impl RemoteExecs {
    fn remember(&self, exec: String, node: NodeId) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= MAX_REMOTE_EXECS {
            // Most of these execs exited long ago; a late request about one is answered with 404.
            known.clear();
        }
        known.insert(exec, node);
    }

    fn node(&self, exec: &str) -> Option<NodeId> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(exec).cloned()
    }
}

/// Passes a request about a container on another node to that node; answers all others here.
pub async fn to_container(
    State((state, named)): State<(ApiState, ContainerLocator)>,
    request: Request,
    next: Next,
) -> Response {
    if !state.member.is_active() || was_forwarded(&request) {
        return next.run(request).await;
    }
    let passed = match named {
        ContainerLocator::InPath => by_path(&state, request).await,
        ContainerLocator::ByExec => by_exec(&state, request).await,
        ContainerLocator::InBody => by_body(&state, request).await,
    };
    match passed {
        Ok(ForwardOutcome::Answer(response)) => response,
        Ok(ForwardOutcome::Here(request)) => next.run(*request).await,
        Err(error) => error.into_response(),
    }
}

enum ForwardOutcome {
    Answer(Response),
    Here(Box<Request>),
}

impl ForwardOutcome {
    fn here(request: Request) -> Self {
        Self::Here(Box::new(request))
    }
}

/// Forwards `…/containers/NAME/VERB` as `…/containers/ID/VERB` to the container's node.
async fn by_path(state: &ApiState, request: Request) -> Result<ForwardOutcome, ApiError> {
    let path = request.uri().path().to_owned();
    let parts = path.split_once("/containers/").and_then(|(head, tail)| Some((head, tail.split_once('/')?)));
    let Some((head, (name, verb))) = parts else { return Ok(ForwardOutcome::here(request)) };
    let Some((node, container)) = find(state, name).await else { return Ok(ForwardOutcome::here(request)) };
    let response = ask(state, &node, request, &format!("{head}/containers/{container}/{verb}")).await?;
    if verb != "exec" {
        return Ok(ForwardOutcome::Answer(response));
    }
    let (head, body) = response.into_parts();
    let bytes = read(body).await?;
    let id = json::from_slice::<Value>(&bytes).ok().and_then(|made| Some(made["Id"].as_str()?.to_owned()));
    if let Some(id) = id {
        state.remote_execs.remember(id, node);
    }
    Ok(ForwardOutcome::Answer(Response::from_parts(head, Body::from(bytes))))
}

async fn by_exec(state: &ApiState, request: Request) -> Result<ForwardOutcome, ApiError> {
    let path = request.uri().path().to_owned();
    match path.split('/').nth(2).and_then(|exec| state.remote_execs.node(exec)) {
        Some(node) => Ok(ForwardOutcome::Answer(ask(state, &node, request, &path).await?)),
        None => Ok(ForwardOutcome::here(request)),
    }
}

async fn by_body(state: &ApiState, request: Request) -> Result<ForwardOutcome, ApiError> {
    let path = request.uri().path().to_owned();
    let (head, body) = request.into_parts();
    let bytes = read(body).await?;
    let asked = json::from_slice::<Value>(&bytes).ok();
    let found = match asked.as_ref().and_then(|asked| asked["container"].as_str()) {
        Some(name) => find(state, name).await,
        None => None,
    };
    let Some(((node, container), mut asked)) = found.zip(asked) else {
        return Ok(ForwardOutcome::here(Request::from_parts(head, Body::from(bytes))));
    };
    asked["container"] = container.into();
    let bytes = serde_json::to_vec(&asked).map_err(|error| ApiError::internal(error.to_string()))?;
    let length = bytes.len();
    let mut request = Request::from_parts(head, Body::from(bytes));
    request.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    Ok(ForwardOutcome::Answer(ask(state, &node, request, &path).await?))
}

/// Reads a body that names its container.
pub(super) async fn read(body: Body) -> Result<Bytes, ApiError> {
    axum::body::to_bytes(body, MAX_INSPECTED_BODY_BYTES)
        .await
        .map_err(|error| ApiError::bad_request(format!("cannot read the request body: {error}")))
}

/// Forwards a request to a node, under another path and with the same query.
async fn ask(state: &ApiState, node: &NodeId, mut request: Request, path: &str) -> Result<Response, ApiError> {
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    *request.uri_mut() =
        format!("{path}{query}").parse().map_err(|error| ApiError::bad_request(format!("invalid path: {error}")))?;
    to_node(state, node, request).await
}

/// Returns the node and the container's id for a task on another node.
async fn find(state: &ApiState, name: &str) -> Option<(NodeId, String)> {
    let task = remote_task(state, name).await?;
    task.node.clone().zip(task.status.container_id.clone())
}

/// Returns a task that has a container on another node. `name` is the container's name, or the id of the task or the
/// container, which may be abbreviated.
pub(crate) async fn remote_task(state: &ApiState, name: &str) -> Option<Arc<Task>> {
    if name.is_empty() || state.engine.inspect(name).await.is_ok() {
        return None;
    }
    // The task may just have been created through another manager.
    state.member.caught_up().await;
    let (control, own) = (state.member.control()?, state.member.node());

    let mut tasks = control.tasks();
    if !tasks.iter().any(|task| task.status.container_id.as_deref() == Some(name)) {
        let archived = control.archived_tasks(|task| {
            task.container_id.as_ref().is_some_and(|container| is_named(&task.id, &task.name, container, name))
        });
        tasks.retain(|task| archived.iter().flatten().all(|other| other.id != task.id));
        tasks.extend(archived.inspect_err(|error| tracing::error!(%error, "cannot find a container")).ok()?);
    }

    let mut found = None;
    for task in tasks {
        let (Some(node), Some(container)) = (&task.node, &task.status.container_id) else { continue };
        if own.as_ref() == Some(node) || !is_named(&task.id, &task.name, container, name) {
            continue;
        }
        if task.id.as_str() == name || container == name {
            return Some(task);
        }
        if found.is_some() {
            // Several ids share this prefix, or an old task has the same name: only a complete id is unique.
            return None;
        }
        found = Some(task);
    }
    found
}

fn is_named(task: &TaskId, container_name: &str, container: &str, name: &str) -> bool {
    name == container_name || (name.len() >= 4 && (task.as_str().starts_with(name) || container.starts_with(name)))
}
