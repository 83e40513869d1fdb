//! `hoist network prune`

use hoist_args::container::PruneArgs;
use hoist_cli_base::{CommandResult, Context, Exit, client::filters, failure::Failure};
use hoist_docker::dto::network::NetworkPruneResponse;

use crate::prompt::confirm;

/// Removes networks that no container uses.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: PruneArgs) -> CommandResult {
    if !args.force && !confirm(cx, "This will remove all networks that no container uses.")? {
        return Ok(Exit::OK);
    }
    cx.printer.text(prune(cx, &args.filters).await?)?;
    Ok(Exit::OK)
}

/// Removes the networks; returns the text to print.
#[hoist_toolbox::boxed(local)]
pub async fn prune(cx: &Context, filter: &[String]) -> Result<String, Failure> {
    let pruned: NetworkPruneResponse =
        cx.client.post("/networks/prune").query_opt("filters", filters(filter)?).answer().await?;
    let deleted = pruned.networks_deleted.unwrap_or_default();
    Ok(if deleted.is_empty() { String::new() } else { format!("Deleted Networks:\n{}\n\n", deleted.join("\n")) })
}
