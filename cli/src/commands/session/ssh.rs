//! `hoist session ssh-config` and `hoist session proxy`

use std::time::Duration;

use hoist_ssh::SshServer;

use super::{HOST_SUFFIX, lifecycle};
use crate::{
    CommandResult, Context, Exit,
    args::session::{SessionProxyArgs, SshConfigArgs},
    failure::Failure,
    printer::Printer,
};

/// How long the last output and the exit codes may take to reach the client once the container has stopped.
const LAST_OUTPUT_TIME: Duration = Duration::from_secs(1);

pub fn ssh_config(args: &SshConfigArgs, printer: Printer) -> CommandResult {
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
    // The first line break completes a file that lacks its last one.
    printer.text(format!(
        "
# Hoist's sessions. The login that runs the command proves who both sides are, so there is no host key to check.
Host *{HOST_SUFFIX}
    ProxyCommand {login}hoist session proxy %h
    StrictHostKeyChecking no
    UserKnownHostsFile /dev/null
    LogLevel ERROR
"
    ))?;
    Ok(Exit::OK)
}

pub async fn proxy(cx: &Context, args: SessionProxyArgs) -> CommandResult {
    let name = args.session.strip_suffix(HOST_SUFFIX).unwrap_or(&args.session);
    let server = SshServer::on_standard_streams()?;
    let container = lifecycle::running(cx, name).await?;
    let stopped = async {
        container.wait().await;
        tokio::time::sleep(LAST_OUTPUT_TIME).await;
    };
    tokio::select! {
        served = server.serve(container.clone()) => served.map(|()| Exit::OK),
        () = stopped => Err(lifecycle::ended(cx, name).await),
    }
}
