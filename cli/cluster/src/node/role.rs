//! `hoist node promote` and `hoist node demote`

use hoist_args::node::NodeNamesArgs;
use hoist_cli_base::{CommandResult, Context, each::each};
use serde_json::Value;

use super::{change, path};

/// Changes the role of nodes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: NodeNamesArgs, role: &'static str) -> CommandResult {
    each(cx, &args.nodes, |name| async move {
        let node: Value = cx.client.get(path(name)).read().await?;
        if node["Spec"]["Role"] == role {
            return Ok(format!("Node {name} is already a {role}."));
        }
        change(cx, name, |spec| {
            spec["Role"] = role.into();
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
