//! `hoist rename`

use hoist_args::container::RenameArgs;
use hoist_cli_base::{CommandResult, Context, Exit};

use crate::container::{hints, path};

/// Renames a container.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: RenameArgs) -> CommandResult {
    match cx.client.post(path(&args.container, "rename")).query("name", &args.name).done().await {
        Ok(()) => Ok(Exit::OK),
        Err(err) => Err(hints::containers(cx, err.into(), &args.container).await),
    }
}
