//! `hoist tag`

use hoist_args::image::TagArgs;
use hoist_cli_base::{CommandResult, Context, Exit};

use super::{name, path};
use crate::container::hints;

/// Adds a name to an image.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: TagArgs) -> CommandResult {
    let (repository, tag) = name::split(&args.target);
    match cx.client.post(path(&args.source, "tag")).query("repo", repository).query("tag", tag).done().await {
        Ok(()) => Ok(Exit::OK),
        Err(err) => Err(hints::images(cx, err.into(), &args.source).await),
    }
}
