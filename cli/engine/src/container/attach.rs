//! `hoist attach`, and the functions that it shares with `start -a`.

use hoist_args::container::AttachArgs;
use hoist_cli_base::{
    Context, Exit, Outcome,
    client::Upgraded,
    failure::Failure,
    stream::{DetachKeys, End, Session, Wire, terminal},
};
use hoist_docker::dto::container::{Inspect, Waited};

use crate::container::{hints, path};

/// Attaches to a running container. Exits with its exit code, or with 0 after detaching.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: AttachArgs) -> Outcome {
    let keys = DetachKeys::parse(args.detach_keys.as_deref())?;
    let target = target(cx, &args.container).await?;
    if !target.state.running {
        return Err(Failure::new(format!("container {} is not running", args.container))
            .hint(format!("start it with: hoist start -a {}", args.container)));
    }
    if target.state.paused {
        return Err(
            Failure::new(format!("container {} is paused", args.container)).hint("unpause it with: hoist unpause")
        );
    }
    if target.state.restarting {
        return Err(Failure::new(format!("container {} is restarting", args.container)));
    }
    let stdin = !args.no_stdin && target.config.open_stdin;
    terminal::check(target.config.tty, stdin)?;
    let stream = open(cx, &target, stdin, Open { logs: args.logs, running: true }, &args.detach_keys).await?;
    let (client, id) = (cx.client.clone(), target.id.clone());
    let waiting = async move { client.post(path(&id, "wait")).answer::<Waited>().await };
    resize(cx, &target).await;
    let session = session(&target, stream.1.as_deref(), stdin, args.sig_proxy, keys);
    match session.run(cx, stream.0, &mut ()).await? {
        End::Detached => Ok(Exit::OK),
        _ => code(waiting.await?),
    }
}

#[hoist_toolbox::boxed(local)]
pub async fn target(cx: &Context, name: &str) -> Result<Inspect, Failure> {
    match cx.client.get(path(name, "json")).answer().await {
        Ok(target) => Ok(target),
        Err(err) => Err(hints::containers(cx, err.into(), name).await),
    }
}

/// Options for opening a stream.
#[derive(Debug, Clone, Copy, Default)]
pub struct Open {
    /// Whether it begins with the earlier output.
    pub logs: bool,
    /// Whether the container is known to have been running. If it has ended since, that is an error instead of a reason
    /// to wait for its start.
    pub running: bool,
}

/// Opens a container's stream.
#[hoist_toolbox::boxed(local)]
pub async fn open(
    cx: &Context,
    target: &Inspect,
    stdin: bool,
    how: Open,
    keys: &Option<String>,
) -> Result<(Upgraded, Option<String>), Failure> {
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

pub fn session(target: &Inspect, content_type: Option<&str>, stdin: bool, signals: bool, keys: DetachKeys) -> Session {
    // Only the type for multiplexed streams is conclusive; otherwise the terminal decides.
    let multiplexed = match content_type {
        Some("application/vnd.docker.multiplexed-stream") => true,
        Some("application/vnd.docker.raw-stream") if target.config.tty => false,
        _ => !target.config.tty,
    };
    Session {
        wire: Wire::Container { id: target.id.clone(), multiplexed },
        tty: target.config.tty,
        stdin: stdin && target.config.open_stdin,
        signals,
        detach_keys: keys,
    }
}

/// Sends the size of the user's terminal to the container.
#[hoist_toolbox::boxed(local)]
pub async fn resize(cx: &Context, target: &Inspect) {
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
pub fn code(waited: Waited) -> Outcome {
    match waited.error.filter(|error| !error.message.is_empty()) {
        Some(error) => Err(Failure::new(error.message).code(Failure::USAGE)),
        None => Ok(Exit::container(waited.status_code)),
    }
}
