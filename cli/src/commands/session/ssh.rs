//! `hoist session ssh-config` and `hoist session proxy`

use std::time::Duration;

use hoist_proto::spec::{JobBatch, Session, SessionHostKey};
use hoist_ssh::{SshLogin, SshServer};
use tokio::signal::unix::{SignalKind, signal};

use super::{HOST_SUFFIX, lifecycle, path};
use crate::{
    CommandResult, Context, Exit,
    args::session::{SessionProxyArgs, SshConfigArgs},
    contexts::DaemonSelection,
    failure::Failure,
    printer::Printer,
};

/// How long the last output and the exit codes may take to reach the client once the container has stopped.
const LAST_OUTPUT_TIME: Duration = Duration::from_secs(1);

pub fn ssh_config(args: &SshConfigArgs, choice: &DaemonSelection, printer: Printer) -> CommandResult {
    // A shell runs the line.
    let is_plain = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_alphanumeric() || "_/".contains(c))
            && word.chars().all(|c| c.is_ascii_alphanumeric() || "@._+-:/".contains(c))
    };
    let login = match args.via.as_deref() {
        Some(via) if is_plain(via) => format!("ssh -T {via} "),
        Some(via) => {
            return Err(Failure::usage(format!(
                "invalid --via {via:?}: expected HOST, USER@HOST or ssh://USER@HOST:PORT"
            )));
        }
        None => String::new(),
    };

    // With `--via`, the command runs on that machine, which has contexts of its own.
    let chosen = [("--context", &choice.context), ("--host", &choice.host)];
    let chosen = chosen.into_iter().find_map(|(flag, value)| Some((flag, value.as_deref()?)));
    let daemon = match chosen.filter(|_| args.via.is_none()) {
        Some((flag, value)) if is_plain(value) => format!("{flag} {value} "),
        Some((flag, value)) => {
            return Err(Failure::usage(format!("{flag} {value:?} cannot be part of ssh's configuration"))
                .hint("create a context for it, and name that with --context"));
        }
        None => String::new(),
    };

    // The first line break completes a file that lacks its last one.
    printer.text(format!(
        "
# Hoist's sessions. The login that runs the command proves who both sides are, so the host key need not be checked.
Host *{HOST_SUFFIX}
    ProxyCommand {login}hoist {daemon}session proxy %h
    StrictHostKeyChecking no
    UserKnownHostsFile /dev/null
    LogLevel ERROR
"
    ))?;
    Ok(Exit::OK)
}

pub async fn proxy(cx: &Context, args: SessionProxyArgs) -> CommandResult {
    // ssh ends its proxy with this signal. Dying of it would leave the connections to a remote daemon open, and their
    // own ssh processes would keep the caller's standard error.
    let mut hang_up = signal(SignalKind::hangup())?;

    tokio::select! {
        served = serve(cx, args) => served,
        _ = hang_up.recv() => Ok(Exit::OK),
    }
}

async fn serve(cx: &Context, args: SessionProxyArgs) -> CommandResult {
    let name = args.session.strip_suffix(HOST_SUFFIX).unwrap_or(&args.session);
    let server = SshServer::on_standard_streams()?;
    let container = lifecycle::running(cx, name).await?;

    let session: Session = cx.client.get(path(name)).read().await?;
    let login = SshLogin {
        container: container.clone(),
        host_key: host_key(cx, name).await?,
        accepts_locale: session.image == JobBatch::NODE_FILES_IMAGE,
        printer: cx.printer,
    };

    let stopped = async {
        container.wait().await;
        tokio::time::sleep(LAST_OUTPUT_TIME).await;
    };
    tokio::select! {
        served = server.serve(login) => served.map(|()| Exit::OK),
        () = stopped => Err(lifecycle::ended(cx, name).await),
    }
}

async fn host_key(cx: &Context, name: &str) -> Result<SessionHostKey, Failure> {
    match cx.client.post(format!("{}/host-key", path(name))).read().await {
        // An older daemon does not know the route, and refuses unknown ones to users without root.
        Err(error) if matches!(error.status(), Some(403 | 404)) => Ok(SessionHostKey { seed: hoist_toolbox::random() }),
        answer => Ok(answer?),
    }
}
