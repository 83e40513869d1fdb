//! `POST /containers/{id}/attach`.

use std::time::Duration;

use axum::{
    extract::{Path, Request, State},
    response::Response,
};
use hoist_engine::{AttachOptions, AttachedStreams, Engine, JoinOptions, LogOptions, LogStream, WaitCondition};

use crate::{
    ApiState,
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

/// How long to wait for a process to exit if it still seems to be running after its output has closed.
const EXIT_GRACE_PERIOD: Duration = Duration::from_secs(1);

pub async fn attach(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    version: ApiVersion,
    params: QueryParams,
    request: Request,
) -> Result<Response, ApiError> {
    let keys = detach_keys(&params)?;
    let wish = RequestedStreams {
        running: params.flag("running"),
        logs: params.flag("logs"),
        stream: params.flag("stream"),
        stdin: params.flag("stdin"),
        stdout: params.flag("stdout"),
        stderr: params.flag("stderr"),
    };
    let (attached, earlier) = wish.connect(&state, &id).await?;
    let plan = PumpOptions {
        stdin: wish.stdin && wish.stream,
        stdout: wish.stdout && wish.stream,
        stderr: wish.stderr && wish.stream,
        raw: attached.tty,
        keys,
    };
    let kind = stream::content_type(attached.tty, version);
    if !wish.stream {
        let raw = attached.tty;
        return Ok(HijackRequest::new(request)
            .answer(kind, &state.tasks, move |taken| pump::replay_output(taken, earlier, raw)));
    }
    let (stop, engine) = (state.stop.clone(), state.engine.clone());
    // Clients remove the container as soon as the stream ends, which happens just before the process ends. Do not wait
    // for a process that closes its output and continues to run.
    Ok(HijackRequest::new(request).answer(kind, &state.tasks, move |taken| async move {
        let exited = async {
            let mut ended = std::pin::pin!(engine.wait(&id, WaitCondition::NotRunning));
            // On a busy machine, releasing the container's resources may take longer than the grace period.
            while tokio::time::timeout(EXIT_GRACE_PERIOD, &mut ended).await.is_err() && !lives(&engine, &id).await {}
        };
        tokio::select! {
            parting = pump::run(taken, attached, earlier, plan, exited) => if parting == PumpOutcome::Detached {
                engine.detached(&id);
            },
            () = stop.cancelled() => {}
        }
    }))
}

/// Returns whether a container's first process exists and is not a zombie.
async fn lives(engine: &Engine, id: &str) -> bool {
    let Some(pid) = engine.inspect(id).await.ok().and_then(|container| container.state.pid) else { return false };
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(')').is_some_and(|(_, rest)| !rest.trim_start().starts_with(['Z', 'X']))
}

/// Parses `detachKeys`.
pub fn detach_keys(params: &QueryParams) -> Result<DetachKeys, ApiError> {
    DetachKeys::parse(params.text("detachKeys").unwrap_or_default())
}

/// The streams that a client wants to attach to.
#[derive(Debug, Clone, Copy)]
pub struct RequestedStreams {
    /// A Hoist extension: the client has already seen the container running, so do not wait for a start.
    pub running: bool,
    pub logs: bool,
    pub stream: bool,
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
}

impl RequestedStreams {
    /// Connects to the streams, and to the log up to this moment, so that no output is sent twice.
    pub async fn connect(self, state: &ApiState, id: &str) -> Result<(AttachedStreams, Option<LogStream>), ApiError> {
        let id = state.engine.resolve(id)?;
        let options = AttachOptions {
            stdin: self.stdin && self.stream,
            stdout: self.stdout && self.stream,
            stderr: self.stderr && self.stream,
        };
        let how = JoinOptions { must_run: self.running, continues_log: self.logs && (self.stdout || self.stderr) };
        let (attached, log_end) = state.engine.join(id.as_str(), options, how).await?;

        let earlier = if how.continues_log {
            let options =
                LogOptions { stdout: self.stdout, stderr: self.stderr, until: Some(log_end), ..LogOptions::default() };
            Some(state.engine.logs(id.as_str(), options).await?)
        } else {
            None
        };
        Ok((attached, earlier))
    }
}
