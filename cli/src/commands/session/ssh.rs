//! `hoist session ssh-config` and `hoist session proxy`

use std::time::Duration;

use hoist_proto::spec::{JobBatch, Session, SessionHostKey};
use hoist_ssh::{SshLogin, SshServer};

use super::{HOST_SUFFIX, lifecycle, path};
use crate::{
    CommandResult, Context, Exit,
    args::session::{SessionProxyArgs, SshConfigArgs},
    contexts::{self, DEFAULT_CONTEXT, DaemonSelection},
    failure::Failure,
    printer::Printer,
};

/// How long the last output and the exit codes may take to reach the client once the container has stopped.
const LAST_OUTPUT_TIME: Duration = Duration::from_secs(1);

pub fn ssh_config(args: &SshConfigArgs, context: &str, choice: &DaemonSelection, printer: Printer) -> CommandResult {
    // A shell runs the line.
    let is_plain = |via: &str| {
        via.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
            && via.chars().all(|c| c.is_ascii_alphanumeric() || "@._-:/".contains(c))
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
    let daemon = if args.via.is_some() { String::new() } else { daemon_flag(context, choice)? };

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

/// Returns the flag that makes the entry lead to the same daemon whichever context is current later.
fn daemon_flag(context: &str, choice: &DaemonSelection) -> Result<String, Failure> {
    let of_variable = || contexts::env("HOIST_HOST").or_else(|| contexts::env("DOCKER_HOST"));
    let host = choice.host.clone().or_else(|| of_variable().filter(|host| host.starts_with("ssh://")));
    let (flag, value) = match &host {
        _ if context != DEFAULT_CONTEXT => ("--context", context),
        Some(host) => ("--host", host.as_str()),
        None => return Ok(String::new()),
    };

    if value.contains(|c: char| c.is_control() || "'\"\\".contains(c)) {
        return Err(Failure::usage(format!("{flag} {value:?} cannot be part of ssh's configuration"))
            .hint("create a context for it, and name that with --context"));
    }
    // ssh expands `%`, and then a shell runs the line.
    Ok(format!("{flag} '{}' ", value.replace('%', "%%")))
}

pub async fn proxy(cx: &Context, args: SessionProxyArgs) -> CommandResult {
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
