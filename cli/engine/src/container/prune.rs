//! `hoist container prune`

use hoist_args::container::PruneArgs;
use hoist_cli_base::{CommandResult, Context, Exit, client::filters, failure::Failure};
use hoist_docker::dto::container::ContainersPruned;
use hoist_proto::unit;

use crate::prompt::confirm;

/// Removes all stopped containers.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: PruneArgs) -> CommandResult {
    if !args.force && !confirm(cx, "This will remove all stopped containers, except those of jobs and sessions.")? {
        return Ok(Exit::OK);
    }
    let (text, space) = prune(cx, &args.filters).await?;
    cx.printer.text(format!("{text}Total reclaimed space: {}\n", unit::format_bytes(space)))?;
    Ok(Exit::OK)
}

/// Removes the containers; returns the text to print and the reclaimed bytes.
#[hoist_toolbox::boxed(local)]
pub async fn prune(cx: &Context, filter: &[String]) -> Result<(String, u64), Failure> {
    let pruned: ContainersPruned =
        cx.client.post("/containers/prune").query_opt("filters", filters(filter)?).answer().await?;
    let deleted = pruned.containers_deleted.unwrap_or_default();
    let mut text = String::new();
    if !deleted.is_empty() {
        text = format!("Deleted Containers:\n{}\n\n", deleted.join("\n"));
    }
    Ok((text, pruned.space_reclaimed))
}
