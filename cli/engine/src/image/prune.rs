//! `hoist image prune`

use hoist_args::image::PruneArgs;
use hoist_cli_base::{CommandResult, Context, Exit, client::filters, failure::Failure};
use hoist_docker::dto::image::ImagePruneResponse;
use hoist_proto::unit;

use super::rm;
use crate::prompt::confirm;

/// Removes unused images.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: PruneArgs) -> CommandResult {
    let question = if args.all {
        "This will remove all images that no container uses."
    } else {
        "This will remove all images without a name."
    };
    if !args.force && !confirm(cx, question)? {
        return Ok(Exit::OK);
    }
    let (text, space) = prune(cx, args.all, &args.filters).await?;
    cx.printer.text(format!("{text}Total reclaimed space: {}\n", unit::format_bytes(space)))?;
    Ok(Exit::OK)
}

/// Removes the images; returns the text to print and the reclaimed bytes.
#[hoist_toolbox::boxed(local)]
pub async fn prune(cx: &Context, all: bool, filter: &[String]) -> Result<(String, u64), Failure> {
    let mut filter = filter.to_vec();
    filter.push(format!("dangling={}", !all));
    let pruned: ImagePruneResponse =
        cx.client.post("/images/prune").query_opt("filters", filters(&filter)?).answer().await?;
    let deleted: Vec<String> = pruned.images_deleted.unwrap_or_default().iter().map(rm::line).collect();
    let text = if deleted.is_empty() {
        String::new()
    } else {
        format!("Deleted Images:\n{}\n\n", deleted.join("\n").to_lowercase())
    };
    Ok((text, pruned.space_reclaimed))
}
