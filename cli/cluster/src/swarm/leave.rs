//! `hoist swarm leave`

use hoist_args::swarm::LeaveArgs;
use hoist_cli_base::{CommandResult, Context, Exit};
use hoist_proto::spec::Claim;

/// Leaves the cluster.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LeaveArgs) -> CommandResult {
    // Older daemons do not have this route.
    let claims: Vec<Claim> = cx.client.get("/hoist/v1/node/claims").read().await.unwrap_or_default();
    cx.client.post("/swarm/leave").flag("force", args.force).done().await?;

    for claim in &claims {
        for data in claim.data.iter().filter(|data| !data.is_shared) {
            cx.printer.warn(format!("{data} of service {} stays on this machine", claim.owner.service_name));
        }
    }
    cx.printer.line("Node left the swarm.")?;
    Ok(Exit::OK)
}
