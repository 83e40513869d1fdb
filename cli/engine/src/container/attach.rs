//! `hoist attach`, and the functions that it shares with `start -a`.

use hoist_args::container::AttachArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::{JsonLines, UpgradedConnection},
    failure::Failure,
    stream::{DetachKeys, SessionEnd, SessionProtocol, TerminalSession, terminal},
};
use hoist_docker::dto::container::{ContainerInspectResponse, ContainerWaitResponse};
use tokio::io::AsyncWriteExt;

use crate::container::{hints, path};

/// Attaches to a running container. Exits with its exit code, or with 0 after detaching.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: AttachArgs) -> CommandResult {
    match Attachment::open(cx, args).await?.run(cx).await? {
        AttachmentEnd::Detached => Ok(Exit::OK),
        AttachmentEnd::Closed(exit) => exit.wait().await,
    }
}

/// An open stream of a running container, of which nothing has been shown yet.
pub struct Attachment {
    stream: UpgradedConnection,
    session: TerminalSession,
    exit: PendingExit,
}

pub enum AttachmentEnd {
    Detached,
    /// A stream closes in the same way with its container and with its connection. Only the exit tells them apart.
    Closed(PendingExit),
}

impl Attachment {
    #[hoist_toolbox::boxed(local)]
    pub async fn open(cx: &Context, args: AttachArgs) -> Result<Self, Failure> {
        let keys = DetachKeys::parse(args.detach_keys.as_deref())?;
        let target = target(cx, &args.container).await?;
        check_running(&target, &args.container)?;
        let stdin = !args.no_stdin && target.config.open_stdin;
        terminal::check(target.config.tty, stdin)?;

        let exit = PendingExit::register(cx, &target.id, "not-running").await?;
        let options = AttachStreamOptions { logs: args.logs, running: true };
        let (stream, content_type) = open(cx, &target, stdin, options, &args.detach_keys).await?;
        resize(cx, &target).await;

        let session = session(&target, content_type.as_deref(), stdin, args.sig_proxy, keys);
        Ok(Self { stream, session, exit })
    }

    /// Sends input ahead of the user's. If the connection is closed, [`Self::run`] notices it.
    pub async fn send(&mut self, input: &[u8]) {
        let _ = self.stream.write_all(input).await.and(self.stream.flush().await);
    }

    /// Passes on input and output.
    #[hoist_toolbox::boxed(local)]
    pub async fn run(self, cx: &Context) -> Result<AttachmentEnd, Failure> {
        match self.session.run(cx, self.stream, &mut ()).await? {
            SessionEnd::Detached => Ok(AttachmentEnd::Detached),
            _ => Ok(AttachmentEnd::Closed(self.exit)),
        }
    }
}

fn check_running(target: &ContainerInspectResponse, name: &str) -> Result<(), Failure> {
    if !target.state.running {
        return Err(Failure::new(format!("container {name} is not running"))
            .hint(format!("start it with: hoist start -a {name}")));
    }
    if target.state.paused {
        return Err(Failure::new(format!("container {name} is paused")).hint("unpause it with: hoist unpause"));
    }
    if target.state.restarting {
        return Err(Failure::new(format!("container {name} is restarting")));
    }
    Ok(())
}

/// A wait that the daemon has begun, so that it gets the exit code even if the container is removed at once.
pub struct PendingExit(JsonLines);

impl PendingExit {
    /// Returns when the daemon has sent the headers of its response, which it does once the wait has begun.
    pub(super) async fn register(cx: &Context, id: &str, condition: &str) -> Result<Self, Failure> {
        Ok(Self(cx.client.post(path(id, "wait")).query("condition", condition).lines().await?))
    }

    pub async fn wait(mut self) -> CommandResult {
        let lost = || Failure::new("lost the connection while waiting for the container to exit");
        exit_code_of(self.0.next::<ContainerWaitResponse>().await?.ok_or_else(lost)?)
    }
}

#[hoist_toolbox::boxed(local)]
pub async fn target(cx: &Context, name: &str) -> Result<ContainerInspectResponse, Failure> {
    match cx.client.get(path(name, "json")).answer().await {
        Ok(target) => Ok(target),
        Err(err) => Err(hints::containers(cx, err.into(), name).await),
    }
}

/// Options for opening a stream.
#[derive(Debug, Clone, Copy, Default)]
pub struct AttachStreamOptions {
    /// Whether the stream starts with the container's earlier output.
    pub logs: bool,
    /// Whether the container is known to have been running. If it has exited since, that is an error instead of a
    /// reason to wait for it to start.
    pub running: bool,
}

/// Opens a container's stream.
#[hoist_toolbox::boxed(local)]
pub async fn open(
    cx: &Context,
    target: &ContainerInspectResponse,
    stdin: bool,
    how: AttachStreamOptions,
    keys: &Option<String>,
) -> Result<(UpgradedConnection, Option<String>), Failure> {
    let request = cx
        .client
        .post(path(&target.id, "attach"))
        .flag("stream", true)
        .flag("logs", how.logs)
        .flag("running", how.running)
        .flag("stdin", stdin)
        .flag("stdout", true)
        .flag("stderr", true)
        .query_opt("detachKeys", keys.as_ref());
    Ok(request.upgrade("tcp").await?)
}

pub fn session(
    target: &ContainerInspectResponse,
    content_type: Option<&str>,
    stdin: bool,
    signals: bool,
    keys: DetachKeys,
) -> TerminalSession {
    // Only the multiplexed content type is conclusive. For other types, the format depends on whether the container has
    // a terminal.
    let multiplexed = match content_type {
        Some("application/vnd.docker.multiplexed-stream") => true,
        Some("application/vnd.docker.raw-stream") if target.config.tty => false,
        _ => !target.config.tty,
    };
    TerminalSession {
        wire: SessionProtocol::Container { id: target.id.clone(), multiplexed },
        tty: target.config.tty,
        stdin: stdin && target.config.open_stdin,
        signals: signals && !target.config.tty,
        detach_keys: keys,
    }
}

/// Sends the size of the user's terminal to the container.
#[hoist_toolbox::boxed(local)]
pub async fn resize(cx: &Context, target: &ContainerInspectResponse) {
    if target.config.tty
        && let Some((rows, columns)) = terminal::size()
    {
        let request =
            cx.client.post(path(&target.id, "resize")).query("h", rows.to_string()).query("w", columns.to_string());
        // A container has no terminal before it is started; the size is then sent with a later change.
        let _ = request.done().await;
    }
}

/// Returns the container's exit code.
fn exit_code_of(waited: ContainerWaitResponse) -> CommandResult {
    match waited.error.filter(|error| !error.message.is_empty()) {
        Some(error) => Err(Failure::new(error.message).code(Failure::USAGE)),
        None => Ok(Exit::container(waited.status_code)),
    }
}
