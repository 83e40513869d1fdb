//! `hoist stop`

use hoist_args::container::StopArgs;
use hoist_cli_base::{CommandResult, Context, each::each};

use crate::{
    container::{hints, path},
    unresponsive::StopTimer,
};

/// Stops containers, and kills those that do not stop in time.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: StopArgs) -> CommandResult {
    let (signal, timeout) = (args.signal.as_deref(), args.timeout.map(|seconds| seconds.to_string()));
    let timeout = timeout.as_deref();
    each(cx, &args.containers, |name| async move {
        let request = cx.client.post(path(name, "stop")).query_opt("signal", signal).query_opt("t", timeout);
        let stop = StopTimer::begin();
        match request.done().await {
            Ok(()) => {
                stop.explain_container(cx, name).await;
                Ok(name.to_owned())
            }
            Err(err) => Err(hints::containers(cx, err.into(), name).await),
        }
    })
    .await
}
