//! `hoist image inspect`

use hoist_args::image::InspectArgs;
use hoist_cli_base::{
    CommandResult, Context,
    each::{gather, print_inspected},
    format::ApiObjectKind,
};

use super::{path, platform_json};
use crate::container::hints;

/// Shows details of images.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: InspectArgs) -> CommandResult {
    let platform = args.platform.as_deref().map(platform_json).transpose()?;
    let platform = &platform;
    let (found, failures) = gather(cx, &args.images, |name| async move {
        match cx.client.get(path(name, "json")).query_opt("platform", platform.as_ref()).read().await {
            Ok(value) => Ok(value),
            Err(err) => Err(hints::images(cx, err.into(), name).await),
        }
    })
    .await;
    print_inspected(cx, args.format.as_deref(), ApiObjectKind::Image, found, &failures)
}
