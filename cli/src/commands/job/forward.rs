//! Forwards local ports to a job's container, through the daemon, on whichever node the job runs.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use tokio_util::task::AbortOnDropHandle;

use super::{follow, port_listener::PortListener};
use crate::{CommandResult, Context, Exit, args::job::ForwardArgs, client::path_segment, failure::Failure};

/// A local address and a port in the container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortForward {
    here: SocketAddr,
    there: u16,
}

impl PortForward {
    /// Parses `8888`, `9000:8888` or `0.0.0.0:9000:8888`. Without an address, only the user's own programs can connect.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        let fail =
            |why: &str| Failure::usage(format!("-p {text:?} {why}")).hint("for example: -p 8888 or -p 9000:8888");
        if text.ends_with("/udp") || text.ends_with("/sctp") {
            return Err(fail("cannot be forwarded: only TCP is supported"));
        }
        let plain = text.strip_suffix("/tcp").unwrap_or(text);
        let (head, there) = plain.rsplit_once(':').unwrap_or(("", plain));
        let port = |text: &str| text.parse::<u16>().ok();
        let there = port(there).filter(|port| *port > 0).ok_or_else(|| fail("is not [[IP:]PORT:]PORT"))?;
        let (address, here) = match head.rsplit_once(':') {
            Some((address, here)) => (address.trim_start_matches('[').trim_end_matches(']'), here),
            None => ("", head),
        };
        let address = match address {
            "" => IpAddr::V4(Ipv4Addr::LOCALHOST),
            text => text.parse().map_err(|_| fail("has an invalid address"))?,
        };
        let here = if here.is_empty() { there } else { port(here).ok_or_else(|| fail("is not [[IP:]PORT:]PORT"))? };
        Ok(Self { here: SocketAddr::new(address, here), there })
    }
}

/// Starts to listen. Called before the job is submitted, so that a port in use is reported immediately.
pub async fn listen(cx: &Context, forwards: &[PortForward]) -> Result<Vec<(PortListener, u16)>, Failure> {
    let mut listeners = Vec::new();
    for PortForward { here, there } in forwards {
        listeners.push((PortListener::bind(cx.edition, *here).await?, *there));
    }
    Ok(listeners)
}

/// Forwards connections until the returned handles are dropped.
pub fn serve(
    cx: &Context,
    listeners: Vec<(PortListener, u16)>,
    container: &str,
) -> Result<Vec<AbortOnDropHandle<()>>, Failure> {
    let mut running = Vec::new();
    for (listener, port) in listeners {
        let here = listener.address();
        cx.printer.say(format!("forwarding http://{here} to port {port} of the job"));
        if listener.is_public() {
            cx.printer.say(format!("anyone who reaches {here} can connect; without an address, only you can"));
        }

        let client = cx.client.clone();
        let path = format!("/hoist/v1/containers/{}/connect", path_segment(container));
        let connect = move || {
            let client = client.clone();
            let path = path.clone();
            async move {
                let asked = client.post(path).query("port", port.to_string()).upgrade("hoist-frames").await;
                let (stream, _) =
                    asked.inspect_err(|error| tracing::debug!("cannot forward a connection: {error}")).ok()?;
                Some(stream)
            }
        };
        running.push(AbortOnDropHandle::new(tokio::spawn(async move { listener.forward(connect).await })));
    }
    Ok(running)
}

/// `hoist job forward`
pub async fn run(cx: &Context, args: ForwardArgs) -> CommandResult {
    let forwards = args.ports.iter().map(|port| PortForward::parse(port)).collect::<Result<Vec<_>, _>>()?;
    let tasks = follow::tasks(cx, &args.job).await?;
    let task = tasks.iter().find(|task| task.slot == args.rank + 1);
    let container = task
        .and_then(|task| task.status.container_id.clone())
        .ok_or_else(|| Failure::new(format!("task {} of job {} is not running", args.rank, args.job)))?;
    let _serving = serve(cx, listen(cx, &forwards).await?, &container)?;
    tokio::select! {
        ended = cx.client.post(format!("{}/wait", super::path(&args.job))).done() => ended?,
        _ = tokio::signal::ctrl_c() => {}
    }
    Ok(Exit::OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_forward_specs_are_parsed() {
        let parse = |text: &str| PortForward::parse(text).map(|one| (one.here.to_string(), one.there)).ok();
        assert_eq!(parse("8888"), Some(("127.0.0.1:8888".into(), 8888)));
        assert_eq!(parse("9000:8888/tcp"), Some(("127.0.0.1:9000".into(), 8888)));
        assert_eq!(parse("0.0.0.0:9000:80"), Some(("0.0.0.0:9000".into(), 80)));
        assert_eq!(parse("[::1]:9000:80"), Some(("[::1]:9000".into(), 80)));
        assert_eq!(parse("::1:9000:80"), Some(("[::1]:9000".into(), 80)));
        for wrong in ["", "0", "x", "53/udp", "1-3", "x:80", "nowhere:1:2", "1:x"] {
            assert_eq!(parse(wrong), None, "{wrong:?}");
        }
    }
}
