//! `hoist rm`

use hoist_args::container::RmArgs;
use hoist_cli_base::{CommandResult, Context, client::path_segment, each::each, failure::Failure};

use crate::container::hints;

/// Removes containers.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: RmArgs) -> CommandResult {
    let args = &args;
    each(cx, &args.containers, |name| async move {
        let path = format!("/containers/{}", path_segment(name.trim_start_matches('/')));
        let request = cx.client.delete(path).flag("v", args.volumes).flag("force", args.force).flag("link", args.link);
        match request.done().await.map_err(Failure::from) {
            Ok(()) => Ok(name.to_owned()),
            // With --force, a missing container is not an error.
            Err(failure) if failure.is_not_found() && args.force => {
                cx.printer.say(failure.message);
                Ok(String::new())
            }
            Err(failure) if failure.status == Some(409) && !args.force => {
                Err(failure.hint("stop it first, or use --force"))
            }
            Err(failure) => Err(hints::containers(cx, failure, name).await),
        }
    })
    .await
}
