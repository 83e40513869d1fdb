//! `hoist network connect`

use hoist_args::network::ConnectArgs;
use hoist_cli_base::{CommandResult, Context, Exit, spec};

use super::{hint, path};
use crate::container::hints;

/// Connects a container to a network.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: ConnectArgs) -> CommandResult {
    let body = serde_json::json!({ "Container": args.container, "EndpointConfig": spec::endpoint(&args)? });
    match cx.client.post(format!("{}/connect", path(&args.network))).json(&body)?.done().await {
        Ok(()) => Ok(Exit::OK),
        Err(err) => {
            let failure = hint(cx, err.into(), &args.network).await;
            Err(hints::containers(cx, failure, &args.container).await)
        }
    }
}
