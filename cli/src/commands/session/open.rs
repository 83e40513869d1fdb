//! `hoist session open`

use std::net::{Ipv4Addr, SocketAddr};

use hoist_ssh::SessionContainer;
use tokio::net::{TcpListener, TcpStream};

use super::{HOST_SUFFIX, lifecycle};
use crate::{CommandResult, Context, Exit, args::session::SessionOpenArgs, failure::Failure};

const SERVERS: [&str; 2] = ["jupyter", "code-server"];

pub async fn run(cx: &Context, args: SessionOpenArgs) -> CommandResult {
    let SessionOpenArgs { port: local, session: name, server } = args;
    let given = server.parse::<u16>().ok().filter(|port| *port > 0);
    if given.is_none() && !SERVERS.contains(&server.as_str()) {
        return Err(Failure::usage(format!("invalid server {server:?}: expected {}, or a port", SERVERS.join(", "))));
    }
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, local.unwrap_or(0)));
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|error| Failure::new(format!("cannot listen on {address}: {error}")))?;
    let container = lifecycle::running(cx, &name).await?;
    let (port, secret) = match given {
        Some(port) => (port, String::new()),
        None => start_server(cx, &container, &server).await?,
    };
    let address = listener.local_addr()?;
    let rest = if server == "jupyter" { format!("lab?token={secret}") } else { String::new() };
    cx.printer.line(format!("http://{address}/{rest}"))?;
    if server == "code-server" {
        cx.printer.line(format!("password: {secret}"))?;
    }
    let local = address.port();
    cx.printer
        .say(format!("on another machine, run this first: ssh -N -L {local}:localhost:{port} {name}{HOST_SUFFIX}"));
    cx.printer.say("Ctrl-C ends the forwarding; the server runs on");
    tokio::select! {
        failed = forward(&listener, &container, port) => Err(failed.into()),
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

/// Returns only if no more connections can be accepted.
async fn forward(listener: &TcpListener, container: &SessionContainer, port: u16) -> std::io::Error {
    loop {
        let mut stream = match listener.accept().await {
            Ok((stream, _)) if is_own(&stream) => stream,
            Ok(_) => continue,
            Err(error) => return error,
        };
        let container = container.clone();
        tokio::spawn(async move {
            if let (Ok(mut inside), Ok(())) = (container.connect(port).await, stream.set_nodelay(true)) {
                // Either side may close the connection.
                let _ = tokio::io::copy_bidirectional(&mut stream, &mut inside).await;
            }
        });
    }
}

/// Returns whether a connection comes from this user. On a login node, everyone else can reach the port too.
fn is_own(stream: &TcpStream) -> bool {
    let (Ok(client), Ok(server)) = (stream.peer_addr(), stream.local_addr()) else { return false };
    let uid = rustix::process::geteuid().as_raw();
    // Sockets of IPv6 connect to IPv4 addresses too.
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().filter_map(|path| std::fs::read_to_string(path).ok());
    tables.filter_map(|table| socket_owner(&table, client, server)).any(|owner| owner == uid)
}

/// Finds the user of a connected socket in one of the kernel's tables.
fn socket_owner(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    let text = |address: SocketAddr| match address {
        SocketAddr::V4(v4) => Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(v4.ip().octets()), v4.port())),
        SocketAddr::V6(_) => None,
    };
    let (local, remote) = (text(local)?, text(remote)?);
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        // A socket that has been closed has no inode, and is listed as root's.
        [_, from, to, _, _, _, _, uid, _, inode, ..]
            if from.ends_with(&local) && to.ends_with(&remote) && inode != "0" =>
        {
            uid.parse().ok()
        }
        _ => None,
    })
}
