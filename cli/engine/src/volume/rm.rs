//! `hoist volume rm`

use hoist_args::volume::RmArgs;
use hoist_cli_base::{CommandResult, Context, each::each, failure::Failure};

use super::{hint, path};

/// Removes volumes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: RmArgs) -> CommandResult {
    let force = args.force;
    each(cx, &args.volumes, |name| async move {
        match cx.client.delete(path(name)).flag("force", force).done().await.map_err(Failure::from) {
            Ok(()) => Ok(name.to_owned()),
            Err(failure) if failure.is_not_found() && force => Ok(String::new()),
            Err(failure) => Err(hint(cx, failure, name).await),
        }
    })
    .await
}
