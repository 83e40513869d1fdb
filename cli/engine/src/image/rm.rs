//! `hoist rmi`

use hoist_args::image::RmArgs;
use hoist_cli_base::{CommandResult, Context, client::path_segment, each::each, failure::Failure};
use hoist_docker::dto::image::ImageDeleteItem;

use super::platform_json;
use crate::container::hints;

/// Returns the output line for a removed image or name.
pub fn line(removed: &ImageDeleteItem) -> String {
    match removed {
        ImageDeleteItem::Untagged(name) => format!("Untagged: {name}"),
        ImageDeleteItem::Deleted(id) => format!("Deleted: {id}"),
    }
}

/// Removes images, or only their names.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: RmArgs) -> CommandResult {
    let args = &args;
    each(cx, &args.images, |name| async move {
        let mut request = cx
            .client
            .delete(format!("/images/{}", path_segment(name)))
            .flag("force", args.force)
            .flag("noprune", args.no_prune);
        for platform in &args.platform {
            request = request.query("platforms", platform_json(platform)?);
        }
        match request.answer::<Vec<ImageDeleteItem>>().await.map_err(Failure::from) {
            Ok(removed) => Ok(removed.iter().map(line).collect::<Vec<_>>().join("\n")),
            Err(failure) if failure.is_not_found() && args.force => {
                cx.printer.say(failure.message);
                Ok(String::new())
            }
            Err(failure) => Err(hints::images(cx, failure, name).await),
        }
    })
    .await
}
