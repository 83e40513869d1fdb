//! `hoist network disconnect`

use hoist_args::network::DisconnectArgs;
use hoist_cli_base::{CommandResult, Context, Exit};
use hoist_docker::dto::network::NetworkDisconnectRequest;

use super::{hint, path};

/// Disconnects a container from a network.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: DisconnectArgs) -> CommandResult {
    let body = NetworkDisconnectRequest { container: args.container, force: args.force };
    match cx.client.post(format!("{}/disconnect", path(&args.network))).json(&body)?.done().await {
        Ok(()) => Ok(Exit::OK),
        Err(err) => Err(hint(cx, err.into(), &args.network).await),
    }
}
