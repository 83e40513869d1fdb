//! `hoist session open`

use std::net::{Ipv4Addr, SocketAddr};

use hoist_cli_base::edition::Edition;
use hoist_ssh::SessionContainer;

use super::{HOST_SUFFIX, lifecycle};
use crate::{
    CommandResult, Context, Exit, args::session::SessionOpenArgs, commands::job::port_listener::PortListener,
    failure::Failure,
};

const SERVERS: [&str; 2] = ["jupyter", "code-server"];

pub async fn run(cx: &Context, args: SessionOpenArgs) -> CommandResult {
    let SessionOpenArgs { port: local, session: name, server } = args;
    let given = server.parse::<u16>().ok().filter(|port| *port > 0);
    if given.is_none() && !SERVERS.contains(&server.as_str()) {
        return Err(Failure::usage(format!("invalid server {server:?}: expected {}, or a port", SERVERS.join(", "))));
    }
    let listener = match cx.edition {
        Edition::Full(_) => {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, local.unwrap_or(0)));
            Some(PortListener::bind(cx.edition, address).await?)
        }
        // It cannot tell who connects, so it leaves the forwarding to ssh.
        Edition::Client => None,
    };
    let container = lifecycle::running(cx, &name).await?;
    let (port, secret) = match given {
        Some(port) => (port, String::new()),
        None => start_server(cx, &container, &server).await?,
    };

    let local = match &listener {
        Some(listener) => listener.address().port(),
        None => local.filter(|local| *local > 0).unwrap_or(port),
    };
    let rest = if server == "jupyter" { format!("lab?token={secret}") } else { String::new() };
    cx.printer.line(format!("http://{}:{local}/{rest}", Ipv4Addr::LOCALHOST))?;
    if server == "code-server" {
        cx.printer.line(format!("password: {secret}"))?;
    }

    let tunnel = format!("ssh -N -L {local}:localhost:{port} {name}{HOST_SUFFIX}");
    let Some(listener) = listener else {
        cx.printer.say(format!("the address works while this runs: {tunnel}"));
        cx.printer
            .say("ssh needs the entry that hoist session ssh-config prints; every user of this machine can connect");
        return Ok(Exit::OK);
    };
    cx.printer.say(format!("on another machine, run this first: {tunnel}"));
    cx.printer.say("Ctrl-C ends the forwarding; the server runs on");

    let connect = || {
        let container = container.clone();
        async move { container.connect(port).await.ok() }
    };
    tokio::select! {
        () = listener.forward(connect) => Ok(Exit::OK),
        () = container.wait() => Err(lifecycle::ended(cx, &name).await),
        _ = tokio::signal::ctrl_c() => Ok(Exit::OK),
    }
}

/// Returns the server's port, and its token or password.
async fn start_server(cx: &Context, container: &SessionContainer, server: &str) -> Result<(u16, String), Failure> {
    cx.printer.say(format!("waiting for {server}"));
    let line = container.run_helper(vec!["serve".to_owned(), server.to_owned()]).await?;
    let parsed = line.trim().split_once(' ').and_then(|(port, secret)| Some((port.parse().ok()?, secret.to_owned())));
    parsed.ok_or_else(|| Failure::new(format!("cannot find the port of {server} in {line:?}")))
}
