//! `hoist save`

use hoist_args::image::SaveArgs;
use hoist_cli_base::{CommandResult, Context};

use super::platform_json;
use crate::container::{export, hints};

/// Writes images to a tar archive.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: SaveArgs) -> CommandResult {
    export::check(cx, args.output.as_deref())?;
    let mut request = cx.client.get("/images/get");
    for image in &args.images {
        request = request.query("names", image);
    }
    for platform in &args.platform {
        request = request.query("platform", platform_json(platform)?);
    }
    match request.send().await {
        Ok(response) => export::write(cx, response, args.output.as_deref()).await,
        Err(err) => Err(hints::images(cx, err.into(), &args.images[0]).await),
    }
}
