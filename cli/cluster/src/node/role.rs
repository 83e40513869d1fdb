//! `hoist node promote` and `hoist node demote`

use hoist_args::node::NodeNamesArgs;
use hoist_cli_base::{CommandResult, Context, each::each};

use super::{change, get};

/// Changes the role of nodes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: NodeNamesArgs, role: &'static str) -> CommandResult {
    each(cx, &args.nodes, |name| async move {
        if get(cx, name).await?.spec.role == role {
            return Ok(format!("Node {name} is already a {role}."));
        }
        change(cx, name, |spec| {
            spec.role = role.into();
            Ok(())
        })
        .await?;
        Ok(match role {
            "manager" => format!("Node {name} promoted to a manager in the swarm."),
            _ => format!("Manager {name} demoted in the swarm."),
        })
    })
    .await
}
