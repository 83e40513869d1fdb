//! `/containers/{id}/exec` and `/exec/{id}`.

use axum::{
    Json,
    body::Bytes,
    extract::{Path, Request, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use hoist_engine::{AttachOptions, ExecSpec, TerminalSize};

use super::containers::lifecycle::terminal_size;
use crate::{
    ApiState,
    body::{self, JsonBody},
    dto::exec::{ExecBody, ExecCreated, ExecInspect, ExecStart, ProcessConfig},
    error::ApiError,
    params::QueryParams,
    stream::{
        self,
        detach::DetachKeys,
        hijack::HijackRequest,
        pump::{self, PumpOptions, PumpOutcome},
    },
    version::ApiVersion,
};

/// `POST /containers/{id}/exec`.
pub async fn create(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    JsonBody(body): JsonBody<ExecBody>,
) -> Result<(StatusCode, Json<ExecCreated>), ApiError> {
    let id = state.engine.exec_create(&id, spec(body)?).await?;
    Ok((StatusCode::CREATED, Json(ExecCreated { id: id.to_string() })))
}

/// Converts the API's description of a process.
///
/// # Errors
/// 400 if the process cannot be run.
pub fn spec(body: ExecBody) -> Result<ExecSpec, ApiError> {
    let command = body.cmd.unwrap_or_default();
    if command.first().is_none_or(String::is_empty) {
        return Err(ApiError::bad_request("No exec command specified"));
    }
    DetachKeys::parse(&body.detach_keys)?;
    Ok(ExecSpec {
        waits_for_output: false,
        is_contained: false,
        command,
        env: body.env,
        user: Some(body.user).filter(|user| !user.is_empty()),
        working_dir: Some(body.working_dir).filter(|dir| !dir.is_empty()),
        tty: body.tty,
        privileged: body.privileged,
        attach: AttachOptions { stdin: body.attach_stdin, stdout: body.attach_stdout, stderr: body.attach_stderr },
        detach_keys: body.detach_keys,
        size: console_size(body.console_size),
    })
}

/// Converts `[height, width]`; zeros mean that no size is given.
pub fn console_size(size: Option<(u16, u16)>) -> Option<TerminalSize> {
    size.filter(|size| *size != (0, 0)).map(|(rows, columns)| TerminalSize { rows, columns })
}

/// `POST /exec/{id}/start`.
pub async fn start(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    request: Request,
) -> Result<Response, ApiError> {
    body::content_type(request.headers())?;
    let (mut parts, body) = request.into_parts();
    let bytes: Bytes = axum::body::to_bytes(body, 1 << 20)
        .await
        .map_err(|err| ApiError::bad_request(format!("cannot read the request body: {err}")))?;
    let asked: ExecStart = if bytes.is_empty() { ExecStart::default() } else { body::parse(&bytes)? };
    let info = state.engine.exec_inspect(&id).await?;
    let size = console_size(asked.console_size);
    if asked.detach {
        state.engine.exec_start(&id, size).await?;
        return Ok(StatusCode::OK.into_response());
    }
    if info.running || info.exit_code.is_some() {
        return Err(ApiError::conflict(format!("Error: Exec command {id} has already run")));
    }
    let keys = DetachKeys::parse(&info.spec.detach_keys)?;
    let attach = info.spec.attach;
    // As in Docker, the start request decides how output is sent, regardless of what was specified when the exec was
    // created.
    let raw = asked.tty;
    let started = match state.engine.exec_start(&id, size).await {
        // The container has stopped or been paused since the exec was created.
        Err(error) if error.kind() == hoist_engine::ErrorKind::Conflict => return Err(error.into()),
        started => started,
    };
    let plan = PumpOptions { stdin: attach.stdin, stdout: attach.stdout, stderr: attach.stderr, raw, keys };
    let hijack = HijackRequest::from_parts(parts.extensions.remove(), &parts.headers);
    let (stop, engine) = (state.stop.clone(), state.engine.clone());
    // As in Docker, the reason why a command cannot run is sent in the stream, and inspect shows the exit code.
    Ok(hijack.answer(stream::content_type(raw, version), &state.tasks, move |taken| async move {
        let talk = async {
            match started {
                // Clients request the exit code as soon as the stream ends.
                Ok(attached) => {
                    let parting = pump::run(taken, attached, None, plan, engine.exec_wait(&id)).await;
                    if parting == PumpOutcome::Detached {
                        engine.exec_detached(&id);
                    }
                }
                Err(err) => pump::send_start_error(taken, &ApiError::from(err).message, raw).await,
            }
        };
        tokio::select! {
            () = talk => {}
            () = stop.cancelled() => {}
        }
    }))
}

/// `POST /exec/{id}/resize`.
pub async fn resize(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
) -> Result<StatusCode, ApiError> {
    state.engine.exec_resize(&id, terminal_size(&params)?).await?;
    Ok(StatusCode::OK)
}

/// `GET /exec/{id}/json`.
pub async fn inspect(State(state): State<ApiState>, Path(id): Path<String>) -> Result<Json<ExecInspect>, ApiError> {
    let info = state.engine.exec_inspect(&id).await?;
    let mut argv = info.spec.command.into_iter();
    Ok(Json(ExecInspect {
        id: info.id.to_string(),
        running: info.running,
        exit_code: info.exit_code,
        process_config: ProcessConfig {
            tty: info.spec.tty,
            entrypoint: argv.next().unwrap_or_default(),
            arguments: argv.collect(),
            privileged: info.spec.privileged,
            user: info.spec.user.unwrap_or_default(),
        },
        open_stdin: info.spec.attach.stdin,
        open_stderr: info.spec.attach.stderr,
        open_stdout: info.spec.attach.stdout,
        can_remove: !info.running && info.exit_code.is_some(),
        container_id: info.container.to_string(),
        detach_keys: info.spec.detach_keys,
        pid: info.pid.unwrap_or(0),
    }))
}
