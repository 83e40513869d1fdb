//! `hoist swarm join`

use hoist_args::swarm::JoinArgs;
use hoist_cli_base::{CommandResult, Context, Exit};
use hoist_docker::dto::swarm::SwarmJoinRequest;

/// Joins a cluster.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: JoinArgs) -> CommandResult {
    let body = SwarmJoinRequest {
        listen_addr: args.listen_addr,
        advertise_addr: args.advertise_addr.unwrap_or_default(),
        data_path_addr: args.data_path_addr.unwrap_or_default(),
        availability: args.availability,
        remote_addrs: Some(vec![args.manager]),
        join_token: args.token,
    };
    cx.client.post("/swarm/join").json(&body)?.done().await?;
    let role = if cx.client.info().await?.swarm.control_available { "manager" } else { "worker" };
    cx.printer.line(format!("This node joined a swarm as a {role}."))?;
    Ok(Exit::OK)
}
