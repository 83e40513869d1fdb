//! `hoist swarm leave`

use hoist_args::swarm::LeaveArgs;
use hoist_cli_base::{Context, Exit, Outcome};

/// Leaves the cluster.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: LeaveArgs) -> Outcome {
    cx.client.post("/swarm/leave").flag("force", args.force).done().await?;
    cx.printer.line("Node left the swarm.")?;
    Ok(Exit::OK)
}
