//! `hoist pause` and `hoist unpause`

use hoist_args::container::ContainerNamesArgs;
use hoist_cli_base::{CommandResult, Context, each::each};

use crate::container::{hints, path};

/// Pauses containers.
#[hoist_toolbox::boxed(local)]
pub async fn pause(cx: &Context, args: ContainerNamesArgs) -> CommandResult {
    act(cx, args, "pause").await
}

/// Unpauses containers.
#[hoist_toolbox::boxed(local)]
pub async fn unpause(cx: &Context, args: ContainerNamesArgs) -> CommandResult {
    act(cx, args, "unpause").await
}

async fn act(cx: &Context, args: ContainerNamesArgs, verb: &'static str) -> CommandResult {
    each(cx, &args.containers, |name| async move {
        match cx.client.post(path(name, verb)).done().await {
            Ok(()) => Ok(name.to_owned()),
            Err(err) => Err(hints::containers(cx, err.into(), name).await),
        }
    })
    .await
}
