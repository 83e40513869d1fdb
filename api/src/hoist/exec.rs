//! `POST /hoist/v1/exec`: runs an additional process in a container, over a single connection.

use std::time::Duration;

use axum::{
    extract::{Request, State},
    response::Response,
};
use hoist_engine::TerminalSize;
use hyper::upgrade::OnUpgrade;

use super::input_meter::InputMeter;
use super::session::{self, ClientDisconnected, ProcessSession};
use crate::{
    ApiState, body,
    docker::exec::{console_size, spec},
    dto::session::{ExecSessionRequest, ProcessSessionCommand, ProcessSessionEvent},
    error::ApiError,
    stream::hijack::HijackRequest,
};

/// How long a terminal's output may take to arrive after its process has exited.
const LAST_OUTPUT_DELAY: Duration = Duration::from_millis(500);

pub async fn exec(State(state): State<ApiState>, request: Request) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let hijack = HijackRequest::from_parts(parts.extensions.remove::<OnUpgrade>(), &parts.headers);
    if !hijack.is_upgrade() {
        return Err(ApiError::bad_request(
            "this request needs an upgraded connection: send Connection: Upgrade and Upgrade: hoist-frames",
        ));
    }
    let bytes = axum::body::to_bytes(body, 1 << 20)
        .await
        .map_err(|err| ApiError::bad_request(format!("cannot read the request body: {err}")))?;
    let asked: ExecSessionRequest = body::parse(&bytes)?;
    let meter = state.input_meters.of(&asked.container);
    meter.add_input();
    let exec = hoist_engine::ExecSpec { waits_for_output: asked.wait_for_output, ..spec(asked.exec)? };
    let id = state.engine.exec_create(&asked.container, exec).await?.to_string();
    let size = console_size(asked.console_size);
    let stop = state.stop.clone();
    let (detach, hang_up) = (asked.detach, asked.hang_up);
    let inner = state.clone();
    Ok(hijack.answer(session::FRAMES_CONTENT_TYPE, &state.tasks, move |taken| async move {
        tokio::select! {
            () = talk(inner, ProcessSession::new(taken), &id, size, detach, hang_up, &meter) => {}
            () = stop.cancelled() => {}
        }
    }))
}

async fn talk(
    state: ApiState,
    mut session: ProcessSession,
    id: &str,
    size: Option<hoist_engine::TerminalSize>,
    detach: bool,
    hang_up: bool,
    meter: &InputMeter,
) {
    let engine = &state.engine;
    let started = engine.exec_start(id, size).await;
    let attached = match started {
        Ok(attached) => attached,
        Err(err) => return session.end(&session::engine_error_event(err)).await,
    };
    let told = async {
        session.send_event(&ProcessSessionEvent::Created { id: id.to_owned(), warnings: Vec::new() }).await?;
        session.send_event(&ProcessSessionEvent::Started).await
    };
    if told.await == Err(ClientDisconnected) || detach {
        return;
    }
    let obey = |order: ProcessSessionCommand| async move {
        let done = match &order {
            ProcessSessionCommand::Resize(rows, columns) => {
                engine.exec_resize(id, TerminalSize { rows: *rows, columns: *columns }).await
            }
            ProcessSessionCommand::Signal(signal) => engine.exec_kill(id, signal).await,
        };
        if let Err(err) = done {
            tracing::debug!(exec = id, ?order, "{}", err.message());
        }
    };
    let tty = attached.tty;
    // A program in the background may keep the terminal open for ever.
    let cut_off = async {
        if !tty || engine.exec_wait(id).await.is_err() {
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(LAST_OUTPUT_DELAY).await;
    };
    let last = match session.relay(attached, engine.exec_wait(id), cut_off, meter, obey).await {
        Ok(Ok(code)) => ProcessSessionEvent::Exit { code },
        Ok(Err(err)) => session::engine_error_event(err),
        Err(ClientDisconnected) if hang_up => return obey(ProcessSessionCommand::Signal("HUP".into())).await,
        Err(ClientDisconnected) => return engine.exec_detached(id),
    };
    session.end(&last).await;
}
