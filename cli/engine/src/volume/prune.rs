//! `hoist volume prune`

use hoist_args::volume::PruneArgs;
use hoist_cli_base::{CommandResult, Context, Exit, client::filters, failure::Failure};
use hoist_docker::dto::volume::VolumePruneResponse;
use hoist_proto::unit;

use crate::prompt::confirm;

/// Removes volumes that no container uses.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: PruneArgs) -> CommandResult {
    let question = if args.all {
        "This will remove all volumes that no container uses, and those that were deleted, for good."
    } else {
        "This will remove all volumes without a name that no container uses, and those that were deleted, for good."
    };
    if !args.force && !confirm(cx, question)? {
        return Ok(Exit::OK);
    }
    let (text, space) = prune(cx, args.all, &args.filters).await?;
    cx.printer.text(format!("{text}Total reclaimed space: {}\n", unit::format_bytes(space)))?;
    Ok(Exit::OK)
}

/// Removes the volumes; returns the text to print and the reclaimed bytes.
#[hoist_toolbox::boxed(local)]
pub async fn prune(cx: &Context, all: bool, filter: &[String]) -> Result<(String, u64), Failure> {
    let mut filter = filter.to_vec();
    if all {
        filter.push("all=true".to_owned());
    }
    let pruned: VolumePruneResponse =
        cx.client.post("/volumes/prune").query_opt("filters", filters(&filter)?).answer().await?;
    for (volume, service) in &pruned.volumes_kept {
        cx.printer.say(format!("Kept volume {volume}: it has the data of service {service}"));
    }

    let deleted = pruned.volumes_deleted.unwrap_or_default();
    let text = if deleted.is_empty() { String::new() } else { format!("Deleted Volumes:\n{}\n\n", deleted.join("\n")) };
    Ok((text, pruned.space_reclaimed))
}
