//! `hoist network connect`

use hoist_args::network::ConnectArgs;
use hoist_cli_base::{CommandResult, Context, Exit, spec};
use hoist_docker::dto::network::NetworkConnectRequest;

use super::{hint, path};
use crate::container::hints;

/// Connects a container to a network.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: ConnectArgs) -> CommandResult {
    let body =
        NetworkConnectRequest { container: args.container.clone(), endpoint_config: Some(spec::endpoint(&args)?) };
    match cx.client.post(format!("{}/connect", path(&args.network))).json(&body)?.done().await {
        Ok(()) => Ok(Exit::OK),
        Err(err) => {
            let failure = hint(cx, err.into(), &args.network).await;
            Err(hints::containers(cx, failure, &args.container).await)
        }
    }
}
