//! `hoist swarm ca`

use std::time::{Duration, Instant};

use hoist_args::swarm::CaArgs;
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};
use hoist_docker::dto::node::Node;

use super::{inspect, nanoseconds, put};

const ROTATION_POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Long enough for most reboots.
const ABSENT_NODE_TIMEOUT: Duration = Duration::from_secs(90);

/// Shows the root certificate, or replaces it and waits until all nodes have new certificates.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: CaArgs) -> CommandResult {
    if !args.external_ca.is_empty() {
        return Err(Failure::new("--external-ca is not supported: the cluster issues its own certificates"));
    }
    if !args.rotate {
        for (given, flag) in [
            (args.ca_cert.is_some(), "--ca-cert"),
            (args.ca_key.is_some(), "--ca-key"),
            (args.cert_expiry.is_some(), "--cert-expiry"),
        ] {
            if given {
                return Err(Failure::new(format!("{flag} requires --rotate")));
            }
        }
    }
    let mut swarm = inspect(cx).await?;
    if args.rotate {
        let ca = swarm.spec.ca_config.get_or_insert_default();
        if let Some(text) = &args.cert_expiry {
            ca.node_cert_expiry = Some(nanoseconds("cert-expiry", text)?);
        }
        match (&args.ca_cert, &args.ca_key) {
            (Some(certificate), Some(key)) => {
                ca.signing_ca_cert = fs_err::read_to_string(certificate)?;
                ca.signing_ca_key = fs_err::read_to_string(key)?;
            }
            (None, None) => {}
            _ => return Err(Failure::new("--ca-cert and --ca-key must be used together")),
        }
        ca.force_rotate += 1;
        put(cx, &swarm, &[]).await?;
        if args.detach {
            return Ok(Exit::OK);
        }
        if !args.quiet {
            cx.printer.say("waiting until all nodes have certificates from the new root CA");
        }
        wait_for_rotation(cx).await?;
        swarm = inspect(cx).await?;
        if !args.quiet {
            cx.printer
                .say("save a new snapshot: after the restore of an earlier one, all nodes would have to join again");
        }
    }
    cx.printer.text(swarm.tls_info.trust_root.unwrap_or_default())?;
    Ok(Exit::OK)
}

async fn wait_for_rotation(cx: &Context) -> Result<(), Failure> {
    let began = Instant::now();
    let mut named = String::new();

    while inspect(cx).await?.root_rotation_in_progress {
        let mut nodes: Vec<Node> = cx.client.get("/nodes").answer().await?;
        nodes.retain(|node| {
            node.status.state == "down"
                && node.description.tls_info.trust_root.as_ref().is_some_and(|root| !root.is_empty())
        });
        let away = nodes
            .iter()
            .map(|node| format!("{} ({})", node.description.hostname, node.id))
            .collect::<Vec<_>>()
            .join(", ");

        if !away.is_empty() && began.elapsed() > ABSENT_NODE_TIMEOUT {
            let failure =
                Failure::new(format!("the former root CA is still trusted, because these nodes are down: {away}"));
            return Err(failure.hint("the rotation ends by itself once they are back, or removed with hoist node rm"));
        }
        if !away.is_empty() && away != named {
            cx.printer.warn(format!("the rotation waits for these nodes, which are down: {away}"));
            named = away;
        }
        tokio::time::sleep(ROTATION_POLL_INTERVAL).await;
    }
    Ok(())
}
