//! `hoist wait`

use hoist_args::container::ContainerNamesArgs;
use hoist_cli_base::{CommandResult, Context, each::each, failure::Failure};
use hoist_docker::dto::container::ContainerWaitResponse;

use crate::container::{hints, path};

/// Waits for containers to stop and prints their exit codes.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: ContainerNamesArgs) -> CommandResult {
    each(cx, &args.containers, |name| async move {
        let waited = match cx.client.post(path(name, "wait")).answer::<ContainerWaitResponse>().await {
            Ok(waited) => waited,
            Err(err) => return Err(hints::containers(cx, err.into(), name).await),
        };
        match waited.error.filter(|error| !error.message.is_empty()) {
            Some(error) => Err(Failure::new(error.message)),
            None => Ok(waited.status_code.to_string()),
        }
    })
    .await
}
