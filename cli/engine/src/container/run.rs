//! `hoist run`: creates, starts, attaches and waits on a single connection.

use hoist_args::create::{CreateFlags, PullMode, RunArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::UpgradedConnection,
    credentials,
    failure::Failure,
    progress::{Mode, TransferProgress},
    spec::SpecError,
    stream::{DetachKeys, SessionEnd, SessionEventHandler, SessionProtocol, TerminalSession, terminal},
};
use hoist_docker::dto::session::{ProcessSessionEvent, RunAttachStreams, RunRequest};
use hoist_proto::spec::PullPolicy;
use serde::Serialize;

use crate::container::{
    attach,
    create::{self, CidFile, api_socket::Logins},
    hints, path,
};

/// Runs a new container.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: RunArgs) -> CommandResult {
    let flags = &args.create;
    let mut config = create::request(cx, flags).await?;
    let detach_keys = DetachKeys::parse(args.detach_keys.as_deref())?;
    if args.detach {
        if !flags.process.attach.is_empty() {
            return Err(SpecError::conflict("detach", "cannot be combined with --attach").into());
        }
        (config.attach_stdin, config.attach_stdout, config.attach_stderr) = (false, false, false);
        config.stdin_once = false;
    } else {
        terminal::check(config.tty, config.attach_stdin)?;
    }
    if let Some(logins) = Logins::prepare(cx, flags, &mut config)? {
        let in_steps = async {
            let id = create::create(cx, flags, &config, Some(logins)).await?;
            run_created(cx, &id, &args, detach_keys).await
        };
        return in_steps.await.map_err(|failure| failure.code(Failure::USAGE));
    }

    let cid_file = CidFile::claim(flags.lifecycle.cidfile.as_deref())?;
    let (tty, stdin) = (config.tty, config.attach_stdin);
    let size = if tty && !args.detach { terminal::size() } else { None };
    let image = config.image.clone();
    let body = RunRequest {
        name: flags.lifecycle.name.clone().unwrap_or_default(),
        platform: flags.lifecycle.platform.clone(),
        pull: match flags.lifecycle.pull {
            PullMode::Always => PullPolicy::Always,
            PullMode::Missing => PullPolicy::Missing,
            PullMode::Never => PullPolicy::Never,
        },
        auth: auth(cx, flags, &image).await?,
        attach: RunAttachStreams { stdin, stdout: config.attach_stdout, stderr: config.attach_stderr },
        create: config,
        spec: None,
        detach: args.detach,
        console_size: size,
    };
    let running = RunSession {
        tty,
        stdin,
        signals: args.sig_proxy && !args.detach,
        detach: args.detach,
        detach_keys,
        progress: if flags.lifecycle.quiet { Mode::Quiet } else { Mode::Auto },
        cid_file,
    };
    run_body(cx, &body, &image, running).await
}

/// Runs a container that had to be created first, to copy files into it.
async fn run_created(cx: &Context, id: &str, args: &RunArgs, detach_keys: DetachKeys) -> CommandResult {
    let start = cx.client.post(path(id, "start"));
    if args.detach {
        start.done().await?;
        cx.printer.line(id)?;
        return Ok(Exit::OK);
    }

    let target = attach::target(cx, id).await?;
    let stdin = target.config.attach_stdin;
    let request = cx
        .client
        .post(path(id, "attach"))
        .flag("stream", true)
        .flag("stdin", stdin)
        .flag("stdout", target.config.attach_stdout)
        .flag("stderr", target.config.attach_stderr)
        .query_opt("detachKeys", args.detach_keys.as_ref());
    let (stream, content_type) = request.upgrade("tcp").await?;
    let session = attach::session(&target, content_type.as_deref(), stdin, args.sig_proxy, detach_keys);

    let condition = if target.host_config.auto_remove { "removed" } else { "next-exit" };
    let exit = attach::PendingExit::register(cx, id, condition).await?;
    start.done().await?;
    attach::resize(cx, &target).await;

    match session.run(cx, stream, &mut ()).await? {
        SessionEnd::Detached => Ok(Exit::OK),
        _ => exit.wait().await,
    }
}

/// The settings of a run, and its connection to this terminal.
pub struct RunSession {
    pub tty: bool,
    pub stdin: bool,
    pub signals: bool,
    pub detach: bool,
    pub detach_keys: DetachKeys,
    pub progress: Mode,
    pub cid_file: CidFile,
}

/// Sends a run request and stays connected until the run ends.
#[hoist_toolbox::boxed(local)]
pub async fn run_body(cx: &Context, body: &RunRequest, image: &str, running: RunSession) -> CommandResult {
    let RunSession { tty, stdin, signals, detach, detach_keys, progress, cid_file } = running;
    let stream = open(cx, "/hoist/v1/run", body).await.map_err(|failure| failure.code(Failure::USAGE));
    let stream = match stream {
        Ok(stream) => stream,
        Err(failure) => return Err(hints::images(cx, failure, image).await),
    };
    let session = TerminalSession { wire: SessionProtocol::Frames, tty, stdin, signals, detach_keys };
    let mut events = RunEvents { cx, detach, progress, cid_file, id: String::new(), transfer: None };
    match session.run(cx, stream, &mut events).await {
        Ok(SessionEnd::Event(last)) => match exit_from_event(&last) {
            Err(failure) => Err(hints::images(cx, failure, image).await),
            done => done,
        },
        Ok(SessionEnd::Detached | SessionEnd::Closed) => Ok(Exit::OK),
        Err(failure) => Err(failure),
    }
}

/// Returns the credentials for the image's registry. A credential helper is called only when the image must be fetched.
async fn auth(cx: &Context, flags: &CreateFlags, image: &str) -> Result<Option<String>, Failure> {
    if flags.lifecycle.pull == PullMode::Never {
        return Ok(None);
    }
    let config = credentials::CredentialsConfig::load(&cx.config_dir)?;
    let registry = credentials::registry_of(image);
    if config.helper(registry).is_some() && flags.lifecycle.pull == PullMode::Missing {
        let path = format!("/images/{}/json", hoist_cli_base::client::path_segment(image));
        if cx.client.get(path).done().await.is_ok() {
            return Ok(None);
        }
    }
    credentials::header_for(cx, image)
}

/// Opens one of Hoist's framed streams.
pub async fn open(cx: &Context, path: &str, body: &impl Serialize) -> Result<UpgradedConnection, Failure> {
    let (stream, _) = cx.client.post(path).json(body)?.upgrade("hoist-frames").await?;
    Ok(stream)
}

/// Returns the container's exit code from the last event, or the failure that it reports.
pub fn exit_from_event(last: &ProcessSessionEvent) -> CommandResult {
    match last {
        ProcessSessionEvent::Error { message, status, exit_code } => {
            let mut failure = Failure::new(message.clone()).code(u8::try_from(*exit_code).unwrap_or(Failure::USAGE));
            failure.status = Some(*status);
            Err(failure)
        }
        ProcessSessionEvent::Exit { code } => Ok(Exit::container((*code).into())),
        _ => Ok(Exit::OK),
    }
}

struct RunEvents<'a> {
    cx: &'a Context,
    detach: bool,
    progress: Mode,
    cid_file: CidFile,
    id: String,
    transfer: Option<TransferProgress>,
}

impl SessionEventHandler for RunEvents<'_> {
    fn event(&mut self, event: ProcessSessionEvent) -> Result<Option<ProcessSessionEvent>, Failure> {
        match event {
            ProcessSessionEvent::Pull(message) => {
                let transfer = self
                    .transfer
                    .get_or_insert_with(|| TransferProgress::new(self.cx.printer, self.progress, "Pulling"));
                transfer.message(*message)?;
            }
            ProcessSessionEvent::Created { id, warnings } => {
                if let Some(mut transfer) = self.transfer.take() {
                    transfer.finish();
                }
                self.id = id;
                self.cid_file.write(&self.id)?;
                for warning in warnings {
                    self.cx.printer.warn(warning);
                }
            }
            ProcessSessionEvent::Started if self.detach => {
                self.cx.printer.line(&self.id)?;
                return Ok(Some(ProcessSessionEvent::Exit { code: 0 }));
            }
            ProcessSessionEvent::Exit { .. } | ProcessSessionEvent::Error { .. } => return Ok(Some(event)),
            ProcessSessionEvent::Started | ProcessSessionEvent::Unknown => {}
        }
        Ok(None)
    }
}
