//! `hoist swarm leave`

use hoist_args::swarm::LeaveArgs;
use hoist_cli_base::{CommandResult, Context, Exit};

/// Leaves the cluster.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LeaveArgs) -> CommandResult {
    cx.client.post("/swarm/leave").flag("force", args.force).done().await?;
    cx.printer.line("Node left the swarm.")?;
    Ok(Exit::OK)
}
