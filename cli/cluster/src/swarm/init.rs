//! `hoist swarm init`

use hoist_args::swarm::InitArgs;
use hoist_cli_base::{CommandResult, Context, Exit};
use hoist_docker::dto::swarm::{SwarmInitRequest, SwarmSpec};

use super::{inspect, set, token};

/// Creates a cluster with this machine as its first manager, and prints how others can join.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: InitArgs) -> CommandResult {
    let mut spec = SwarmSpec::default();
    set(&mut spec, &args.settings)?;
    let body = SwarmInitRequest {
        listen_addr: args.listen_addr,
        advertise_addr: args.advertise_addr.unwrap_or_default(),
        data_path_addr: args.data_path_addr.unwrap_or_default(),
        availability: args.availability,
        data_path_port: args.data_path_port,
        default_addr_pool: Some(args.default_addr_pools),
        subnet_size: args.default_addr_pool_mask_length,
        force_new_cluster: args.force_new_cluster,
        auto_lock_managers: spec.is_autolocked(),
        spec: Some(spec),
    };
    let node: String = cx.client.post("/swarm/init").json(&body)?.read().await?;
    cx.printer.line(format!("Swarm initialized: current node ({node}) is now a manager.\n"))?;
    let swarm = inspect(cx).await?;
    token::print_join_command(cx, &swarm, "worker").await?;
    cx.printer
        .line("To add a manager to this swarm, run 'hoist swarm join-token manager' and follow the instructions.")?;
    if args.force_new_cluster {
        cx.printer.warn(
            "if this manager had been away, deploy again what was changed meanwhile. Some services wait for the other \
             nodes: check 'hoist node ls', and remove lost ones with 'hoist node rm'",
        );
    }
    if args.settings.autolock == Some(true) {
        super::unlock::print_unlock_key(cx).await?;
    }
    Ok(Exit::OK)
}
