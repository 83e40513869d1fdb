//! `hoist pause` and `hoist unpause`

use hoist_args::container::NamesArgs;
use hoist_cli_base::{Context, Outcome, each::each};

use crate::container::{hints, path};

/// Pauses containers.
#[hoist_toolbox::boxed(local)]
pub async fn pause(cx: &Context, args: NamesArgs) -> Outcome {
    act(cx, args, "pause").await
}

/// Unpauses containers.
#[hoist_toolbox::boxed(local)]
pub async fn unpause(cx: &Context, args: NamesArgs) -> Outcome {
    act(cx, args, "unpause").await
}

async fn act(cx: &Context, args: NamesArgs, verb: &'static str) -> Outcome {
    each(cx, &args.containers, |name| async move {
        match cx.client.post(path(name, verb)).done().await {
            Ok(()) => Ok(name.to_owned()),
            Err(err) => Err(hints::containers(cx, err.into(), name).await),
        }
    })
    .await
}
