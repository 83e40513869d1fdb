//! `/hoist/v1/projects`, `/hoist/v1/tasks` and `/hoist/v1/events`.

pub mod containers;
mod node_events;
mod unreachable;

use std::{io, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use hoist_engine::LogSelection;
use hoist_image::Reference;
use hoist_manager::control::{ControlApi, ControlError, EventStream};
use hoist_proto::spec::{
    DownOptions, Plan, ProjectDetail, ProjectEvent, ProjectSummary, RevisionSummary, RmOptions, RollbackOptions,
    RollbackPlan, ScaleOptions, SentFiles, StartOptions, StopOptions, Task, TaskExplanation, UpRequest,
};
use hoist_store::{ProposeError, StoreError};

use super::{
    data::{self, ServiceRemoval},
    deleted_paths,
};
use crate::{
    ApiState,
    access::Confined,
    body::{JsonBody, NullPreservingBody, OptionalBody},
    error::ApiError,
    log_history,
    params::QueryParams,
    proxy::origin_node,
    stream::alive::with_keepalive_every,
};

/// Over a network, only a write shows that the client has gone.
const INTERRUPTION_CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl From<ControlError> for ApiError {
    fn from(error: ControlError) -> Self {
        let status = match &error {
            ControlError::NoSuchProject(_)
            | ControlError::NoSuchService(_)
            | ControlError::NoSuchTask(_)
            | ControlError::NoSuchJob(_)
            | ControlError::NoSuchCron(_)
            | ControlError::NoSuchSession(_)
            | ControlError::NoSuchNetwork(_)
            | ControlError::NoSuchNode(_)
            | ControlError::NoSuchBackup(_)
            | ControlError::NoSuchFile { .. } => StatusCode::NOT_FOUND,
            ControlError::Forbidden(_) => StatusCode::FORBIDDEN,
            ControlError::Invalid(_)
            | ControlError::Malformed(_)
            | ControlError::Refused(_)
            | ControlError::Ambiguous { .. } => StatusCode::BAD_REQUEST,
            ControlError::Conflict(_) | ControlError::OutOfSequence { .. } => StatusCode::CONFLICT,
            ControlError::Precondition(_) => StatusCode::BAD_REQUEST,
            ControlError::Store(StoreError::Propose(ProposeError::NotLeader { .. } | ProposeError::Dropped)) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            ControlError::Store(_) | ControlError::Pki(_) | ControlError::UnreadableTargets(_) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        Self::from_error(status, &error)
    }
}

/// `GET /hoist/v1/projects`: with `unrecorded`, also those that only other tools have started.
pub async fn list(State(state): State<ApiState>, params: QueryParams) -> Result<Json<Vec<ProjectSummary>>, ApiError> {
    let mut projects = state.control()?.projects();
    if !state.member.is_active() {
        // Tasks do not show what users and other tools have done with the containers.
        let mut found = containers::summaries(&state).await?;
        for project in &mut projects {
            if let Some(summary) = found.remove(&project.name) {
                project.states = summary.states;
            }
        }
        projects.extend(found.into_values().filter(|_| params.flag("unrecorded")));
        projects.sort_by(|a, b| a.name.cmp(&b.name));
    }
    Ok(Json(projects))
}

/// `GET /hoist/v1/projects/{name}`.
pub async fn inspect(State(state): State<ApiState>, Path(name): Path<String>) -> Result<Json<ProjectDetail>, ApiError> {
    Ok(Json(state.control()?.project(&name)?))
}

/// `GET /hoist/v1/tasks/{id}`.
pub async fn task(State(state): State<ApiState>, Path(id): Path<String>) -> Result<Json<Task>, ApiError> {
    Ok(Json(state.control()?.task(&id)?))
}

/// `GET /hoist/v1/tasks/{id}/explain`: explains why a task runs where it does, or why it waits.
pub async fn explain(State(state): State<ApiState>, Path(id): Path<String>) -> Result<Json<TaskExplanation>, ApiError> {
    Ok(Json(state.control()?.explain(&id)?))
}

/// `GET /hoist/v1/events`: every change of every task.
pub async fn events(State(state): State<ApiState>) -> Result<Response, ApiError> {
    Ok(lines(&state, state.control()?.events()))
}

/// `POST /hoist/v1/projects/{name}/plan`.
pub async fn plan(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    headers: HeaderMap,
    NullPreservingBody(mut request): NullPreservingBody<UpRequest>,
) -> Result<Json<Plan>, ApiError> {
    request.passed_by = origin_node(&headers);
    Ok(Json(state.control()?.plan(&name, request).await?))
}

/// `POST /hoist/v1/projects/{name}/up`.
pub async fn up(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
    headers: HeaderMap,
    NullPreservingBody(mut request): NullPreservingBody<UpRequest>,
) -> Result<Response, ApiError> {
    request.passed_by = origin_node(&headers);
    Ok(progress(&state, &params, control(&state, &params)?.up(&name, request)))
}

/// Returns whether the whole command ends when its client disconnects.
fn is_interruptible(state: &ApiState, params: &QueryParams) -> bool {
    params.flag("interruptible") && !state.member.is_active()
}

fn control(state: &ApiState, params: &QueryParams) -> Result<ControlApi, ApiError> {
    Ok(state.control()?.interruptible(is_interruptible(state, params)))
}

/// Like [`lines`], for a command that may be interruptible.
fn progress(
    state: &ApiState,
    params: &QueryParams,
    events: impl Stream<Item = ProjectEvent> + Send + 'static,
) -> Response {
    match is_interruptible(state, params) {
        true => stream_response(state, with_keepalive_every(INTERRUPTION_CHECK_INTERVAL, encoded(events))),
        false => lines(state, events),
    }
}

/// `POST /hoist/v1/projects/{name}/publish-ports`: opens the ports that an `up` has withheld.
pub async fn publish_ports(State(state): State<ApiState>, Path(name): Path<String>) -> Result<Response, ApiError> {
    Ok(lines(&state, state.control()?.publish_ports(&name)))
}

/// Sends the progress of a request that removes services, and gives up their anonymous volumes before it ends. This goes on
/// if the client disconnects, unless it has said that it is `interruptible`; in a cluster, that only keeps the volumes.
fn follow_removal(
    state: &ApiState,
    removal: ServiceRemoval,
    logs: Option<LogSelection>,
    params: &QueryParams,
    mut events: EventStream,
) -> Response {
    let (sender, receiver) = tokio::sync::mpsc::channel(1);
    let releasing = state.clone();
    let is_interruptible = is_interruptible(state, params) || removal.deletes && params.flag("interruptible");

    let forward = async move {
        loop {
            let event = tokio::select! {
                biased;
                // Dropping the events withdraws the order to delete.
                () = sender.closed(), if is_interruptible => {
                    tracing::info!(project = removal.project, "the client has disconnected; no more volumes are deleted");
                    None
                }
                event = events.next() => event,
            };
            let Some(mut event) = event else { break };

            if matches!(event, ProjectEvent::Done | ProjectEvent::Error { .. }) {
                let released =
                    data::release_anonymous_volumes(&releasing, &removal, is_interruptible.then_some(&sender)).await;
                if let (Err(message), ProjectEvent::Done) = (released, &event) {
                    event = ProjectEvent::Error { message, exit_code: 1 };
                }
            }
            if let (ProjectEvent::Done, Some(logs)) = (&event, &logs) {
                for message in log_history::removal::remove_everywhere(&releasing, logs).await {
                    let _ = sender.send(ProjectEvent::Warning { message }).await;
                }
            }
            let _ = sender.send(event).await;
        }
    };

    state.tasks.spawn(state.stop.clone().run_until_cancelled_owned(forward));

    let progress = encoded(EventStream::new(receiver));
    if is_interruptible {
        stream_response(state, with_keepalive_every(INTERRUPTION_CHECK_INTERVAL, progress))
    } else {
        stream_response(state, progress)
    }
}

/// `POST /hoist/v1/projects/{name}/create`: like `up`, but starts nothing.
pub async fn create(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    headers: HeaderMap,
    NullPreservingBody(mut request): NullPreservingBody<UpRequest>,
) -> Result<Response, ApiError> {
    request.passed_by = origin_node(&headers);
    request.options.no_start = true;
    Ok(lines(&state, state.control()?.up(&name, request)))
}

/// `GET /hoist/v1/projects/{name}/revisions`.
pub async fn revisions(
    State(state): State<ApiState>,
    Path(name): Path<String>,
) -> Result<Json<Vec<RevisionSummary>>, ApiError> {
    Ok(Json(state.control()?.revisions(&name)?))
}

/// `GET /hoist/v1/projects/{name}/rollback-plan`. This is not an option of `rollback`, which an older leader would ignore.
pub async fn rollback_plan(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    query: QueryParams,
) -> Result<Json<RollbackPlan>, ApiError> {
    Ok(Json(state.control()?.rollback_plan(&name, query.number("revision")?).await?))
}

/// `POST /hoist/v1/projects/{name}/rollback`.
pub async fn rollback(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    OptionalBody(options): OptionalBody<RollbackOptions>,
) -> Result<Response, ApiError> {
    Ok(lines(&state, state.control()?.rollback(&name, options)))
}

/// `POST /hoist/v1/files`: returns which of these images with files of projects this node lacks. The others are kept for
/// longer.
pub async fn missing_files(
    State(state): State<ApiState>,
    Confined(confinement): Confined,
    JsonBody(names): JsonBody<Vec<String>>,
) -> Json<Vec<String>> {
    let mut missing = Vec::new();
    for name in names {
        let stored = confinement.as_ref().map_or_else(|| name.clone(), |confinement| confinement.own_image(&name));
        let reference = Reference::parse(&stored).ok().filter(|reference| reference.name() == SentFiles::REPOSITORY);
        let Some(reference) = reference else { continue };
        if state.engine.images().tag(&stored, &reference).await.is_err() {
            missing.push(name);
        }
    }
    Json(missing)
}

/// `POST /hoist/v1/projects/{name}/down`.
pub async fn down(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
    OptionalBody(options): OptionalBody<DownOptions>,
) -> Result<Response, ApiError> {
    let removal =
        ServiceRemoval { project: name.clone(), services: options.services.clone(), deletes: options.volumes };
    let logs = log_history::removal::of_down(&name, &options);
    let events = control(&state, &params)?.down(&name, options);
    Ok(follow_removal(&state, removal, logs, &params, events))
}

/// `POST /hoist/v1/projects/{name}/stop`.
pub async fn stop(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
    OptionalBody(options): OptionalBody<StopOptions>,
) -> Result<Response, ApiError> {
    Ok(progress(&state, &params, control(&state, &params)?.stop(&name, options)))
}

/// `POST /hoist/v1/projects/{name}/start`.
pub async fn start(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
    OptionalBody(options): OptionalBody<StartOptions>,
) -> Result<Response, ApiError> {
    let notices = deleted_paths::accept_for_start(&state, &name).await;
    Ok(progress(&state, &params, notices.chain(control(&state, &params)?.start(&name, options))))
}

/// `POST /hoist/v1/projects/{name}/scale`.
pub async fn scale(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    JsonBody(options): JsonBody<ScaleOptions>,
) -> Result<Response, ApiError> {
    Ok(lines(&state, state.control()?.scale(&name, options)))
}

/// `POST /hoist/v1/projects/{name}/rm`.
pub async fn rm(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
    OptionalBody(options): OptionalBody<RmOptions>,
) -> Result<Response, ApiError> {
    let removal =
        ServiceRemoval { project: name.clone(), services: options.services.clone(), deletes: options.volumes };
    let events = control(&state, &params)?.rm(&name, options);
    Ok(follow_removal(&state, removal, None, &params, events))
}

/// Sends events as JSON lines. If the client disconnects, the operation continues.
fn lines(state: &ApiState, events: impl Stream<Item = ProjectEvent> + Send + 'static) -> Response {
    stream_response(state, encoded(events))
}

fn encoded(events: impl Stream<Item = ProjectEvent>) -> impl Stream<Item = io::Result<Bytes>> {
    events.map(|event| {
        let mut line = serde_json::to_vec(&event).map_err(io::Error::other)?;
        line.push(b'\n');
        Ok(Bytes::from(line))
    })
}

fn stream_response(state: &ApiState, lines: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Response {
    let until = state.stop.clone().cancelled_owned();
    let body = Body::from_stream(lines.take_until(until));
    ([(header::CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}
