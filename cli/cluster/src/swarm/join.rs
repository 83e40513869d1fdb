//! `hoist swarm join`

use hoist_args::swarm::JoinArgs;
use hoist_cli_base::{CommandResult, Context, Exit};
use hoist_docker::dto::swarm::SwarmJoinRequest;
use hoist_proto::spec::ProjectSummary;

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

    // A node that is in a cluster is refused below, and must not wait for a leader here.
    let mut projects: Vec<ProjectSummary> = Vec::new();
    if cx.client.info().await?.swarm.local_node_state == "inactive" {
        projects = cx.client.get("/hoist/v1/projects").read().await.unwrap_or_default();
    }
    cx.client.post("/swarm/join").json(&body)?.done().await?;

    for ProjectSummary { name, .. } in projects {
        cx.printer.warn(format!(
            "the containers of project {name}, from this machine's former cluster, are removed; its volumes stay"
        ));
    }
    let role = if cx.client.info().await?.swarm.control_available { "manager" } else { "worker" };
    cx.printer.line(format!("This node joined a swarm as a {role}."))?;
    Ok(Exit::OK)
}
