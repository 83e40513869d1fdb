//! `hoist commit`

use hoist_args::container::CommitArgs;
use hoist_cli_base::{CommandResult, Context, Exit};
use hoist_docker::dto::container::CommitResponse;

use crate::{container::hints, image::name};

/// Creates an image from a container's changes and prints its ID.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: CommitArgs) -> CommandResult {
    let (repository, tag) = args.image.as_deref().map(name::split_new_name).transpose()?.unwrap_or_default();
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
    // Send an empty configuration, so that the changes are applied to the container's configuration.
    match request.json(&serde_json::json!({}))?.answer::<CommitResponse>().await {
        Ok(committed) => cx.printer.line(committed.id)?,
        Err(err) => return Err(hints::containers(cx, err.into(), &args.container).await),
    }
    Ok(Exit::OK)
}
