//! `hoist tag`

use hoist_args::image::TagArgs;
use hoist_cli_base::{CommandResult, Context, Exit};

use super::{name, path};
use crate::container::hints;

/// Adds a name to an image.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: TagArgs) -> CommandResult {
    let (repository, tag) = match name::split(&args.target) {
        // The daemon would take an empty tag for none, so let it reject the whole name.
        (_, "") => (args.target.as_str(), ""),
        parts => parts,
    };
    match cx.client.post(path(&args.source, "tag")).query("repo", repository).query("tag", tag).done().await {
        Ok(()) => Ok(Exit::OK),
        Err(err) => Err(hints::images(cx, err.into(), &args.source).await),
    }
}
