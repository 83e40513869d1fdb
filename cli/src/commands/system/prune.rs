//! `hoist system prune`

use std::time::Duration;

use hoist_docker::dto::build::BuildPruneRequest;
use hoist_proto::unit;

use crate::{
    CommandResult, Context, Exit,
    args::system::PruneArgs,
    commands::{build::storage, container, image, network, prompt::confirm, volume},
    failure::Failure,
};

/// Removes unused containers, networks and images, and volumes if requested.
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
    cx.printer.text(format!("{text}Total reclaimed space: {}\n", unit::format_bytes(space)))?;
    Ok(Exit::OK)
}

fn question(args: &PruneArgs) -> String {
    let mut text =
        "This will remove:\n  - all stopped containers\n  - all networks that no container uses\n".to_owned();
    if args.volumes {
        text.push_str("  - all volumes without a name that no container uses\n");
    }
    text.push_str(if args.all { "  - all images that no container uses\n" } else { "  - all images without a name\n" });
    text.push_str(if args.all { "  - all build cache\n" } else { "  - build cache that no image shares\n" });
    for filter in &args.filters {
        text.push_str(&format!("  but only those that match {filter}\n"));
    }
    text
}
