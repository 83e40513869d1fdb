//! `POST /hoist/v1/run`: runs a container over one connection, where Docker's clients need five requests.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    response::Response,
};
use hoist_engine::{
    AttachOptions, ContainerRemoveOptions, CreatedContainer, Engine, EngineError, TerminalSize, WaitCondition,
    WaitResult,
};
use hoist_image::{PullPolicy, RegistryCredentials};
use hoist_manager::control::GpuTurn;
use hoist_proto::spec::ContainerSpec;
use hoist_toolbox::CleanUp;
use hyper::upgrade::OnUpgrade;

use super::input_meter::InputMeter;
use super::session::{self, ClientDisconnected, ProcessSession};
use crate::{
    ApiState,
    access::Confined,
    body,
    client_identity::ClientIdentity,
    docker::{auth, exec::console_size, images::pull},
    dto::session::{ProcessSessionCommand, ProcessSessionEvent, RunAttachStreams, RunRequest},
    error::ApiError,
    history,
    stream::{
        hijack::HijackRequest,
        progress::{self, ProgressQueue},
    },
    translate::create::{self, CreateContainerQuery, TranslatedContainer},
    version::ApiVersion,
};

struct RunOperation {
    state: ApiState,
    peer: ClientIdentity,
    spec: ContainerSpec,
    warnings: Vec<String>,
    pull: PullPolicy,
    auth: Option<RegistryCredentials>,
    attach: RunAttachStreams,
    detach: bool,
    console_size: Option<(u16, u16)>,
}

pub async fn run(
    State(state): State<ApiState>,
    Confined(confinement): Confined,
    request: Request,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let hijack = HijackRequest::from_parts(parts.extensions.remove::<OnUpgrade>(), &parts.headers);
    if !hijack.is_upgrade() {
        return Err(ApiError::bad_request(
            "this request needs an upgraded connection: send Connection: Upgrade and Upgrade: hoist-frames",
        ));
    }
    let bytes = body::read(body).await?;
    let run: RunRequest = body::parse(&bytes)?;
    let query = CreateContainerQuery {
        name: Some(run.name.as_str()).filter(|name| !name.is_empty()),
        platform: run.platform.as_deref(),
    };
    let TranslatedContainer { mut spec, warnings } = match run.spec {
        Some(spec) => TranslatedContainer { spec, warnings: Vec::new() },
        None => create::container_verbatim(query, run.create, ApiVersion::NEWEST)?,
    };
    let gpu_turn = match &confinement {
        Some(confinement) => state.control()?.confine_one_off(confinement, &mut spec).await?,
        None => None,
    };

    let job = RunOperation {
        auth: run.auth.as_deref().map(auth::decode).transpose()?.flatten(),
        pull: run.pull,
        attach: run.attach,
        detach: run.detach,
        console_size: run.console_size,
        state: state.clone(),
        peer: ClientIdentity::of_request(&parts.extensions, &parts.headers),
        spec,
        warnings,
    };
    crate::docker::containers::create::check_conflicts(&state, &job.spec).await?;

    // Usually the image exists locally. In that case an error is a plain response, and the stream begins once the
    // container exists.
    let made = match job.pull {
        PullPolicy::Always => None,
        PullPolicy::Missing | PullPolicy::Never => match state.engine.create_to_start(job.spec.clone()).await {
            Ok(made) => Some(made),
            Err(EngineError::Image(hoist_image::Error::NotFound(_))) if job.pull == PullPolicy::Missing => None,
            Err(err) => return Err(err.into()),
        },
    };
    let stop = state.stop.clone();
    Ok(hijack.answer(session::FRAMES_CONTENT_TYPE, &state.tasks, move |taken| async move {
        tokio::select! {
            () = job.run(ProcessSession::new(taken), made, gpu_turn) => {}
            () = stop.cancelled() => {}
        }
    }))
}

impl RunOperation {
    async fn run(self, mut session: ProcessSession, made: Option<CreatedContainer>, gpu_turn: Option<GpuTurn>) {
        let made = match made {
            Some(made) => made,
            None => match self.fetch_and_create(&mut session).await {
                Ok(made) => made,
                Err(Some(event)) => return session.end(&event).await,
                Err(None) => return,
            },
        };
        let id = made.id.to_string();
        let warnings = self.warnings.iter().cloned().chain(made.warnings).collect();
        // The container runs even if the client disconnects before the start.
        let _ = session.send_event(&ProcessSessionEvent::Created { id: id.clone(), warnings }).await;
        let last = self.start_and_wait(&mut session, &id, gpu_turn).await;
        if let Ok(last) = last {
            session.end(&last).await;
        }
    }

    /// Pulls the image, reporting the progress, and creates the container.
    async fn fetch_and_create(
        &self,
        session: &mut ProcessSession,
    ) -> Result<CreatedContainer, Option<ProcessSessionEvent>> {
        let board = Arc::new(ProgressQueue::default());
        let platform = self.spec.platform.as_deref();
        let mut pulling = Box::pin(pull::pull_for(
            &self.state,
            &self.spec.image,
            platform,
            self.auth.clone(),
            self.pull,
            board.clone(),
        ));
        let result = loop {
            tokio::select! {
                biased;
                result = &mut pulling => break result,
                events = board.wait_for_events() => {
                    for event in events {
                        // The pull is cancelled if the client disconnects.
                        session.send_event(&ProcessSessionEvent::Pull(Box::new(progress::line(event)))).await.map_err(|ClientDisconnected| None)?;
                    }
                }
            }
        };
        result.map_err(|err| Some(session::refusal_event(&err)))?;
        self.state.engine.create_to_start(self.spec.clone()).await.map_err(|err| Some(session::engine_error_event(err)))
    }

    async fn start_and_wait(
        &self,
        session: &mut ProcessSession,
        id: &str,
        gpu_turn: Option<GpuTurn>,
    ) -> Result<ProcessSessionEvent, ClientDisconnected> {
        let engine = &self.state.engine;
        let options =
            AttachOptions { stdin: self.attach.stdin, stdout: self.attach.stdout, stderr: self.attach.stderr };
        let attached = if self.detach {
            None
        } else {
            match engine.attach(id, options).await {
                Ok(attached) => Some(attached),
                Err(err) => return Ok(self.undo(id, err).await),
            }
        };
        let condition = if self.spec.auto_remove { WaitCondition::Removed } else { WaitCondition::NextExit };
        let mut waiting = Box::pin(engine.wait(id, condition));
        if let Some(size) = console_size(self.console_size).filter(|_| self.spec.tty) {
            // If the container has already been removed, starting it reports the error.
            let _ = engine.set_initial_terminal_size(id, size);
        }
        // Start waiting before the container can exit.
        let early = futures_util::poll!(&mut waiting);
        if let Err(err) = history::start_recorded(&self.state, &self.peer, id).await {
            return Ok(self.undo(id, err).await);
        }
        drop(gpu_turn);

        let Some(attached) = attached else { return Ok(ProcessSessionEvent::Started) };
        session.send_event(&ProcessSessionEvent::Started).await?;
        let exit = async move {
            match early {
                std::task::Poll::Ready(result) => result,
                std::task::Poll::Pending => waiting.await,
            }
        };
        let unmetered = InputMeter::default();
        let carried = session
            .relay(attached, exit, std::future::pending(), &unmetered, |order| apply_session_command(engine, id, order))
            .await;
        carried.map(ended).inspect_err(|ClientDisconnected| engine.detached(id))
    }

    /// Removes an auto-remove container that could not start.
    async fn undo(&self, id: &str, error: EngineError) -> ProcessSessionEvent {
        if self.spec.auto_remove {
            self.state
                .engine
                .remove(id, ContainerRemoveOptions { force: true, volumes: true })
                .await
                .or_warn("remove a container that could not start", id);
        }
        session::engine_error_event(error)
    }
}

fn ended(result: hoist_engine::Result<WaitResult>) -> ProcessSessionEvent {
    match result {
        Ok(result) => ProcessSessionEvent::Exit { code: result.exit_code },
        Err(err) => session::engine_error_event(err),
    }
}

async fn apply_session_command(engine: &Engine, id: &str, order: ProcessSessionCommand) {
    let done = match &order {
        ProcessSessionCommand::Resize(rows, columns) => {
            engine.resize(id, TerminalSize { rows: *rows, columns: *columns }).await
        }
        ProcessSessionCommand::Signal(signal) => engine.kill(id, Some(signal)).await,
    };
    if let Err(err) = done {
        // The process has exited in the meantime.
        tracing::debug!(container = id, ?order, "{}", err.message());
    }
}
