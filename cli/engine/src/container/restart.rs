//! `hoist restart`

use hoist_args::container::RestartArgs;
use hoist_cli_base::{CommandResult, Context, each::each_in_order};

use crate::container::{hints, path};

/// Restarts containers.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: RestartArgs) -> CommandResult {
    let (signal, timeout) = (args.signal.as_deref(), args.timeout.map(|seconds| seconds.to_string()));
    let timeout = timeout.as_deref();
    each_in_order(cx, &args.containers, |name| async move {
        let request = cx.client.post(path(name, "restart")).query_opt("signal", signal).query_opt("t", timeout);
        match request.done().await {
            Ok(()) => Ok(name.to_owned()),
            Err(err) => Err(hints::containers(cx, err.into(), name).await),
        }
    })
    .await
}
