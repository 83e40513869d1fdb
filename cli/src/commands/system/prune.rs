//! `hoist system prune`

use std::time::Duration;

use hoist_cli_base::client::filters;
use hoist_docker::dto::{build::BuildPruneRequest, log::LogsPruned};
use hoist_proto::unit;

use crate::{
    CommandResult, Context, Exit,
    args::system::PruneArgs,
    commands::{build::storage, container, image, network, prompt::confirm, volume},
    failure::Failure,
};

/// Removes unused containers, kept logs, networks and images, and volumes if requested.
pub async fn run(cx: &Context, args: PruneArgs) -> CommandResult {
    if args.volumes && args.filters.iter().any(|filter| filter.starts_with("until=")) {
        return Err(Failure::new("the filter until= is not supported with --volumes"));
    }
    if !args.force && !confirm(cx, &question(&args))? {
        return Ok(Exit::OK);
    }
    let (mut text, mut space) = container::prune::prune(cx, &args.filters).await?;
    text.push_str(&network::prune::prune(cx, &args.filters).await?);
    if args.volumes {
        let (more, freed) = volume::prune::prune(cx, false, &args.filters).await?;
        text.push_str(&more);
        space += freed;
    }
    let (more, freed) = image::prune::prune(cx, args.all, &args.filters).await?;
    text.push_str(&more);
    space += freed;
    // The build cache has no labels and can only be filtered by age.
    let age = |filter: &String| unit::parse_duration(filter.strip_prefix("until=")?).ok();
    let ages: Option<Vec<_>> = args.filters.iter().map(age).collect();
    if let Some(ages) = ages {
        let unused_for = ages.iter().max().map(Duration::as_secs);
        let request = BuildPruneRequest { all: args.all, unused_for, ..BuildPruneRequest::default() };
        let (more, freed) = storage::remove(cx, &request).await?;
        text.push_str(&more);
        space += freed;
    }

    let logs = prune_logs(cx, &args.filters).await?;
    if logs.logs_deleted > 0 {
        text.push_str(&format!("Deleted kept logs: {}\n\n", logs.logs_deleted));
    }
    space += logs.space_reclaimed;

    cx.printer.text(format!("{text}Total reclaimed space: {}\n", unit::format_bytes(space)))?;
    Ok(Exit::OK)
}

async fn prune_logs(cx: &Context, filter: &[String]) -> Result<LogsPruned, Failure> {
    match cx.client.post("/hoist/v1/logs/prune").query_opt("filters", filters(filter)?).answer().await {
        // An older daemon keeps none.
        Err(error) if error.status() == Some(404) => Ok(LogsPruned::default()),
        pruned => Ok(pruned?),
    }
}

fn question(args: &PruneArgs) -> String {
    let mut text =
        "This will remove:\n  - all stopped containers, except those of jobs and sessions\n  - all networks that no container uses\n".to_owned();
    if args.volumes {
        text.push_str("  - all volumes without a name that no container uses\n");
        text.push_str(
            "  - all deleted volumes, also those with a name, which \"hoist volume undelete\" can still bring back\n",
        );
    }
    text.push_str(if args.all { "  - all images that no container uses\n" } else { "  - all images without a name\n" });
    text.push_str(if args.all { "  - all build cache\n" } else { "  - build cache that no image shares\n" });
    text.push_str("  - the kept logs of removed containers\n");
    for filter in &args.filters {
        text.push_str(&format!("  but only those that match {filter}\n"));
    }
    text
}
