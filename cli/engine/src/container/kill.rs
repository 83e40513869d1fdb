//! `hoist kill`

use hoist_args::container::KillArgs;
use hoist_cli_base::{CommandResult, Context, each::each};

use crate::container::{hints, path};

/// Sends a signal to containers.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: KillArgs) -> CommandResult {
    let signal = args.signal.as_deref().unwrap_or("KILL");
    each(cx, &args.containers, |name| async move {
        match cx.client.post(path(name, "kill")).query("signal", signal).done().await {
            Ok(()) => Ok(name.to_owned()),
            Err(err) => Err(hints::containers(cx, err.into(), name).await),
        }
    })
    .await
}
