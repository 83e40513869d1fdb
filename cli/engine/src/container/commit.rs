//! `hoist commit`

use hoist_args::container::CommitArgs;
use hoist_cli_base::{Context, Exit, Outcome};
use hoist_docker::dto::container::Committed;

use crate::{container::hints, image::name};

/// Creates an image from a container's changes and prints its ID.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: CommitArgs) -> Outcome {
    let (repository, tag) = args.image.as_deref().map(name::checked).transpose()?.unwrap_or_default();
    let mut request = cx
        .client
        .post("/commit")
        .query("container", &args.container)
        .query("repo", repository)
        .query("tag", tag)
        .query("comment", args.message.as_deref().unwrap_or_default())
        .query("author", args.author.as_deref().unwrap_or_default())
        .query("pause", if args.pause && !args.no_pause { "1" } else { "0" });
    for change in &args.changes {
        request = request.query("changes", change);
    }
    // An empty configuration, so that the changes are applied to the container's own.
    match request.json(&serde_json::json!({}))?.answer::<Committed>().await {
        Ok(committed) => cx.printer.line(committed.id)?,
        Err(err) => return Err(hints::containers(cx, err.into(), &args.container).await),
    }
    Ok(Exit::OK)
}
